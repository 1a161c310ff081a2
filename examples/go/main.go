// An interceptor that delays the eviction of a pod until the pod says that its backup is done.
//
//	go run . NAMESPACE
package main

import (
	"context"
	"log"
	"os"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"drydock.example.com/clients/go/interceptor"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatalf("usage: %s NAMESPACE", os.Args[0])
	}
	namespace := os.Args[1]
	config, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(clientcmd.NewDefaultClientConfigLoadingRules(), nil).ClientConfig()
	if err != nil {
		log.Fatal(err)
	}
	pods := corev1.NewForConfigOrDie(config).Pods(namespace)

	backup, err := interceptor.New(config, namespace, "backup.example.com", func(ctx context.Context, turn *interceptor.Turn) (string, error) {
		if err := turn.Progress(ctx, "Waiting for the backup."); err != nil {
			return "", err
		}
		return "The backup is done.", wait.PollUntilContextCancel(ctx, time.Second, true, func(ctx context.Context) (bool, error) {
			ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
			defer cancel()
			pod, err := pods.Get(ctx, turn.Request.Spec.Target.Pod.Name, metav1.GetOptions{})
			return err == nil && pod.Annotations["example.com/backup"] == "done", err
		})
	})
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(backup.Start(context.Background()))
}
