// Sends one request for each object on standard input, with client-go's dynamic client and no rate limit. Prints the requests per
// second, and its own CPU seconds per request.
//
//	load create|patch|get NAMESPACE CLIENTS
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func send(client dynamic.ResourceInterface, verb string, object *unstructured.Unstructured) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	switch verb {
	case "create":
		_, err = client.Create(ctx, object, metav1.CreateOptions{})
	case "patch":
		patch := []byte(`{"metadata":{"annotations":{"example.com/patched":"true"}}}`)
		_, err = client.Patch(ctx, object.GetName(), types.MergePatchType, patch, metav1.PatchOptions{})
	case "get":
		_, err = client.Get(ctx, object.GetName(), metav1.GetOptions{})
	default:
		err = fmt.Errorf("unknown verb %q", verb)
	}
	return err
}

func main() {
	verb, namespace := os.Args[1], os.Args[2]
	clients, err := strconv.Atoi(os.Args[3])
	check(err)
	var objects []*unstructured.Unstructured
	check(json.NewDecoder(os.Stdin).Decode(&objects))
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	check(err)
	config.QPS = -1
	resource, _ := meta.UnsafeGuessKindToResource(objects[0].GroupVersionKind())
	client := dynamic.NewForConfigOrDie(config).Resource(resource).Namespace(namespace)
	// A controller has its connection by the time it writes. Without one, each of the concurrent requests would open its own.
	_, err = client.List(context.Background(), metav1.ListOptions{Limit: 1})
	check(err)

	queue := make(chan *unstructured.Unstructured, len(objects))
	for _, object := range objects {
		queue <- object
	}
	close(queue)
	var workers sync.WaitGroup
	started, used := time.Now(), cpuTime()
	for range clients {
		workers.Go(func() {
			for object := range queue {
				check(send(client, verb, object))
			}
		})
	}
	workers.Wait()
	count := float64(len(objects))
	fmt.Println(count/time.Since(started).Seconds(), (cpuTime()-used).Seconds()/count)
}
