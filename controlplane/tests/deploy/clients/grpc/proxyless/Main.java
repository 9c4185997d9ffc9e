import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.Empty;
import com.google.protobuf.StringValue;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientInterceptors;
import io.grpc.Grpc;
import io.grpc.HandlerRegistry;
import io.grpc.InsecureChannelCredentials;
import io.grpc.InsecureServerCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.ServerMethodDefinition;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.ServerCalls;
import io.grpc.stub.StreamObserver;
import io.grpc.xds.XdsChannelCredentials;
import io.grpc.xds.XdsServerBuilder;
import io.grpc.xds.XdsServerCredentials;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** The program of main.go with gRPC's library for Java, always with xDS: Main NAME ADDRESS CONTROL_PORT */
final class Main {
  private static final AtomicLong FLAKY_CALLS = new AtomicLong();

  private Main() {}

  public static void main(String[] args) throws IOException {
    serve(args[0], Integer.parseInt(args[1].substring(args[1].lastIndexOf(':') + 1)));
    Map<String, ManagedChannel> kept = new HashMap<>();
    try (ServerSocket control = new ServerSocket(Integer.parseInt(args[2]), 0, InetAddress.getLoopbackAddress())) {
      while (true) {
        try (Socket connection = control.accept()) {
          String line = new BufferedReader(new InputStreamReader(connection.getInputStream(), UTF_8)).readLine();
          List<String> words = List.of(line.split(" "));
          boolean isNew = words.get(0).equals("new");
          ManagedChannel channel = isNew ? dial(words.get(1)) : kept.computeIfAbsent(words.get(1), Main::dial);
          connection.getOutputStream().write(call(channel, words.get(2), words.subList(3, words.size())).getBytes(UTF_8));
          if (isNew) {
            channel.shutdownNow();
          }
        }
      }
    }
  }

  private static void serve(String name, int port) throws IOException {
    HandlerRegistry allMethods =
        new HandlerRegistry() {
          @Override
          public ServerMethodDefinition<?, ?> lookupMethod(String method, String authority) {
            return ServerMethodDefinition.create(
                descriptor(method), ServerCalls.asyncUnaryCall((request, reply) -> answer(name, method, reply)));
          }
        };
    XdsServerBuilder.forPort(port, XdsServerCredentials.create(InsecureServerCredentials.create()))
        .fallbackHandlerRegistry(allMethods)
        .build()
        .start();
  }

  private static void answer(String name, String method, StreamObserver<StringValue> reply) {
    if (method.endsWith("Flaky") && FLAKY_CALLS.incrementAndGet() % 2 == 1) {
      reply.onError(Status.UNAVAILABLE.withDescription("flaky").asException());
    } else if (method.endsWith("Missing")) {
      reply.onError(Status.NOT_FOUND.withDescription(name).asException());
    } else if (!method.endsWith("Slow")) {
      reply.onNext(StringValue.of(name));
      reply.onCompleted();
    }
  }

  private static ManagedChannel dial(String target) {
    return Grpc.newChannelBuilder(target, XdsChannelCredentials.create(InsecureChannelCredentials.create())).build();
  }

  private static String call(Channel channel, String path, List<String> headers) {
    Metadata metadata = new Metadata();
    for (String header : headers) {
      String[] parts = header.split("=", 2);
      metadata.put(Metadata.Key.of(parts[0], Metadata.ASCII_STRING_MARSHALLER), parts[1]);
    }
    Channel withHeaders = ClientInterceptors.intercept(channel, MetadataUtils.newAttachHeadersInterceptor(metadata));
    CallOptions options = CallOptions.DEFAULT.withDeadlineAfter(30, TimeUnit.SECONDS);
    try {
      return ClientCalls.blockingUnaryCall(withHeaders, descriptor(path.substring(1)), options, Empty.getDefaultInstance())
          .getValue();
    } catch (StatusRuntimeException error) {
      return error.getStatus().getCode().value() + " " + error.getStatus();
    }
  }

  private static MethodDescriptor<Empty, StringValue> descriptor(String method) {
    return MethodDescriptor.newBuilder(
            ProtoUtils.marshaller(Empty.getDefaultInstance()), ProtoUtils.marshaller(StringValue.getDefaultInstance()))
        .setType(MethodDescriptor.MethodType.UNARY)
        .setFullMethodName(method)
        .build();
  }
}
