// Drains a node with the SDK, and prints the outcome.
//
//	drain NAME NODE DURATION
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"drydock.example.com/clients/go/drain"
)

func main() {
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	if err != nil {
		log.Fatal(err)
	}
	limit, err := time.ParseDuration(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var timeout *drain.TimeoutError
	switch err := (drain.Drain{Name: os.Args[1], Nodes: os.Args[2:3]}).Run(ctx, config); {
	case err == nil:
		fmt.Print("drained")
	case errors.As(err, &timeout):
		for _, blocker := range timeout.Blockers {
			fmt.Print(blocker.Reason)
		}
	default:
		log.Fatal(err)
	}
}
