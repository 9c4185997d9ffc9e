// One service in a chain of grpc-go programs with default options, for "weft-bench chain". It calls the next service, if there is
// one, and then answers with 1 KiB. The first service of the chain takes HTTP requests instead of gRPC calls.
package main

import (
	"context"
	"flag"
	"log"
	"net"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	testing "google.golang.org/grpc/interop/grpc_testing"
)

const (
	requestSize  = 100
	responseSize = 1024
)

type service struct {
	testing.UnimplementedTestServiceServer
	next testing.TestServiceClient
}

func (s *service) UnaryCall(ctx context.Context, request *testing.SimpleRequest) (*testing.SimpleResponse, error) {
	if s.next != nil {
		return s.next.UnaryCall(ctx, request)
	}
	return &testing.SimpleResponse{Payload: &testing.Payload{Body: make([]byte, responseSize)}}, nil
}

func (s *service) ServeHTTP(writer http.ResponseWriter, request *http.Request) {
	call := &testing.SimpleRequest{Payload: &testing.Payload{Body: make([]byte, requestSize)}}
	response, err := s.UnaryCall(request.Context(), call)
	if err != nil {
		http.Error(writer, err.Error(), http.StatusBadGateway)
		return
	}
	if _, err := writer.Write(response.GetPayload().GetBody()); err != nil {
		log.Print(err)
	}
}

func main() {
	listen := flag.String("listen", "", "address of this service")
	next := flag.String("next", "", "address of the next service")
	isFirst := flag.Bool("http", false, "take HTTP requests")
	flag.Parse()

	own := &service{}
	if *next != "" {
		connection, err := grpc.NewClient(*next, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			log.Fatal(err)
		}
		own.next = testing.NewTestServiceClient(connection)
	}

	listener, err := net.Listen("tcp", *listen)
	if err != nil {
		log.Fatal(err)
	}
	if *isFirst {
		log.Fatal(http.Serve(listener, own))
	}

	server := grpc.NewServer()
	testing.RegisterTestServiceServer(server, own)
	log.Fatal(server.Serve(listener))
}
