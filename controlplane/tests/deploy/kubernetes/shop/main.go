// An application that knows nothing of a mesh: shop web|voting|load URL|socket URL
//
// web serves HTTP and asks voting over gRPC, which counts in Redis. load and socket print a line for each call.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/net/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

const (
	pause    = 200 * time.Millisecond
	callsMax = 10_000
	// The vote for this choice always fails.
	broken = "doughnut"
)

func main() {
	switch os.Args[1] {
	case "web":
		web()
	case "voting":
		voting()
	case "load":
		load(os.Args[2])
	case "socket":
		socket(os.Args[2])
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Returns when the pod is to end, and Kubernetes has had the time to send it no more connections.
func untilEnd() {
	ending, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	<-ending.Done()
	time.Sleep(5 * time.Second)
}

func web() {
	votes := health.NewHealthClient(must(grpc.NewClient("voting-svc:8080", grpc.WithTransportCredentials(insecure.NewCredentials()))))
	http.HandleFunc("/vote/{choice}", func(response http.ResponseWriter, request *http.Request) {
		if _, err := votes.Check(request.Context(), &health.HealthCheckRequest{Service: request.PathValue("choice")}); err != nil {
			http.Error(response, err.Error(), http.StatusInternalServerError)
		}
	})
	http.HandleFunc("/{$}", func(response http.ResponseWriter, _ *http.Request) {
		if os.Getenv("FAILS") != "" {
			response.WriteHeader(http.StatusInternalServerError)
		}
		fmt.Fprintln(response, "shop", os.Getenv("VERSION"))
	})
	http.HandleFunc("/metrics", func(response http.ResponseWriter, _ *http.Request) { fmt.Fprintln(response, "shop_up 1") })
	http.Handle("/socket", websocket.Handler(func(connection *websocket.Conn) { _, _ = io.Copy(connection, connection) }))
	server := http.Server{}
	go server.Serve(must(net.Listen("tcp", ":8080")))
	untilEnd()
	_ = server.Shutdown(context.Background())
}

type ballot struct {
	health.UnimplementedHealthServer
	counts *redis.Client
}

func (own ballot) Check(ctx context.Context, request *health.HealthCheckRequest) (*health.HealthCheckResponse, error) {
	if request.Service == broken {
		return nil, status.Error(codes.Internal, "cannot count")
	}
	return &health.HealthCheckResponse{}, own.counts.Incr(ctx, request.Service).Err()
}

func voting() {
	server := grpc.NewServer()
	health.RegisterHealthServer(server, ballot{counts: redis.NewClient(&redis.Options{Addr: "redis:6379"})})
	go server.Serve(must(net.Listen("tcp", ":8080")))
	untilEnd()
	server.GracefulStop()
}

// Every second call has a new connection. The calls end before the program does, so that its log is complete.
func load(url string) {
	ending, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	clients := []http.Client{{Timeout: 10 * time.Second}, {Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}}
	for count := 0; count < callsMax && ending.Err() == nil; count++ {
		report(call(&clients[count%2], url))
		time.Sleep(pause)
	}
	time.Sleep(3 * time.Second)
}

func call(client *http.Client, url string) error {
	response, err := client.Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %q", response.Status, body)
	}
	return err
}

// Uses one connection, and goes on reporting its loss.
func socket(url string) {
	connection := must(websocket.Dial(url, "", "http://shop"))
	for range callsMax {
		var answer string
		report(errors.Join(
			connection.SetDeadline(time.Now().Add(10*time.Second)),
			websocket.Message.Send(connection, "hello"),
			websocket.Message.Receive(connection, &answer),
		))
		time.Sleep(pause)
	}
}

func report(err error) {
	if err == nil {
		fmt.Println("ok")
	} else {
		fmt.Printf("failed at %s: %q\n", time.Now().Format("15:04:05.000"), err)
	}
}
