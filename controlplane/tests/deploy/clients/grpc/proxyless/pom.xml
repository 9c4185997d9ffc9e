<!-- The libraries of Main.java, which scripts/grpc-interop.sh compiles. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>example.weft</groupId>
  <artifactId>proxyless</artifactId>
  <version>1</version>
  <properties>
    <grpc.version>1.86.0</grpc.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>io.grpc</groupId>
      <artifactId>grpc-xds</artifactId>
      <version>${grpc.version}</version>
    </dependency>
  </dependencies>
</project>
