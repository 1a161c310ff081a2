// CoreDNS with only the plugin that cluster DNS needs. The others bring the SDKs of three cloud providers.
package main

import (
	"github.com/coredns/coredns/coremain"
	_ "github.com/coredns/coredns/plugin/kubernetes"
)

func main() {
	coremain.Run()
}
