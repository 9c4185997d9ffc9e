// Makes round trips on one stream to grpc-go's interop server, each after the answer to the one before:
// busy-stream HOST:PORT COUNT. With its default options, grpc-go estimates the window with a PING whenever data arrives
// and no PING is open, so an Envoy gets about one PING for each message.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	testing "google.golang.org/grpc/interop/grpc_testing"
)

func must(what string, err error) {
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", what, err)
		os.Exit(1)
	}
}

func roundTrip(stream testing.TestService_FullDuplexCallClient, size int) error {
	request := &testing.StreamingOutputCallRequest{ResponseParameters: []*testing.ResponseParameters{{Size: int32(size)}}}
	// After io.EOF, Recv returns the reason for the end of the stream.
	if err := stream.Send(request); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	response, err := stream.Recv()
	if err != nil {
		return err
	}
	if found := len(response.GetPayload().GetBody()); found != size {
		return fmt.Errorf("expected %d bytes, found %d", size, found)
	}
	return nil
}

func main() {
	count, err := strconv.Atoi(os.Args[2])
	must("the number of round trips", err)
	connection, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()))
	must("client", err)
	stream, err := testing.NewTestServiceClient(connection).FullDuplexCall(context.Background())
	must("stream", err)
	begin := time.Now()
	for trip := range count {
		must(fmt.Sprintf("round trip %d", trip), roundTrip(stream, 1+trip%100))
	}
	must("closing", stream.CloseSend())
	if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
		must("the end of the stream", fmt.Errorf("expected the status OK, found %v", err))
	}
	fmt.Printf("%.0f round trips per second\n", float64(count)/time.Since(begin).Seconds())
}
