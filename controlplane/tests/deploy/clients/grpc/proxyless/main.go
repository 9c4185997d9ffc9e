// A gRPC server and client for the tests of gRPC without a sidecar: proxyless NAME ADDRESS CONTROL_PORT
//
// The server listens on ADDRESS, with xDS if GRPC_XDS_BOOTSTRAP is set, and answers each method with NAME. A method that ends
// with Slow never answers, one that ends with Flaky fails every second time, and one that ends with Missing fails with
// NOT_FOUND.
//
// Each connection to CONTROL_PORT sends one line, "kept|new TARGET METHOD [HEADER=VALUE...]", for a call on the target's kept
// channel or on a new one. It receives the answer, or the number of the status code and the message.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	xdscreds "google.golang.org/grpc/credentials/xds"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/xds"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

var flakyCalls atomic.Int64

func main() {
	go serve(must(net.Listen("tcp", os.Args[2])))
	control := must(net.Listen("tcp", "127.0.0.1:"+os.Args[3]))
	kept := map[string]*grpc.ClientConn{}
	for {
		connection := must(control.Accept())
		words := strings.Fields(must(bufio.NewReader(connection).ReadString('\n')))
		if words[0] == "new" {
			channel := dial(words[1])
			fmt.Fprint(connection, call(channel, words[2], words[3:]))
			channel.Close()
		} else {
			if kept[words[1]] == nil {
				kept[words[1]] = dial(words[1])
			}
			fmt.Fprint(connection, call(kept[words[1]], words[2], words[3:]))
		}
		connection.Close()
	}
}

func serve(listener net.Listener) {
	handler := grpc.UnknownServiceHandler(answer)
	if os.Getenv("GRPC_XDS_BOOTSTRAP") == "" {
		log.Fatal(grpc.NewServer(handler).Serve(listener))
	}
	creds := must(xdscreds.NewServerCredentials(xdscreds.ServerOptions{FallbackCreds: insecure.NewCredentials()}))
	log.Fatal(must(xds.NewGRPCServer(grpc.Creds(creds), handler)).Serve(listener))
}

func answer(_ any, stream grpc.ServerStream) error {
	if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
		return err
	}
	method, _ := grpc.MethodFromServerStream(stream)
	if strings.HasSuffix(method, "Slow") {
		<-stream.Context().Done()
		return status.FromContextError(stream.Context().Err()).Err()
	}
	if strings.HasSuffix(method, "Flaky") && flakyCalls.Add(1)%2 == 1 {
		return status.Error(codes.Unavailable, "flaky")
	}
	if strings.HasSuffix(method, "Missing") {
		return status.Error(codes.NotFound, os.Args[1])
	}
	return stream.SendMsg(wrapperspb.String(os.Args[1]))
}

func dial(target string) *grpc.ClientConn {
	creds := must(xdscreds.NewClientCredentials(xdscreds.ClientOptions{FallbackCreds: insecure.NewCredentials()}))
	return must(grpc.NewClient(target, grpc.WithTransportCredentials(creds)))
}

func call(channel *grpc.ClientConn, method string, headers []string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	for _, header := range headers {
		ctx = metadata.AppendToOutgoingContext(ctx, strings.SplitN(header, "=", 2)...)
	}
	var name wrapperspb.StringValue
	if err := channel.Invoke(ctx, method, &emptypb.Empty{}, &name); err != nil {
		return fmt.Sprintf("%d %v", status.Code(err), err)
	}
	return name.Value
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
