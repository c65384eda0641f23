<?xml version="1.0" encoding="UTF-8"?>
<!-- The jars of MirrorMaker 2. It works only with the Connect runtime of its own version. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>stonelog</groupId>
  <artifactId>mirror-tests</artifactId>
  <version>0</version>
  <packaging>pom</packaging>

  <properties>
    <kafka>4.3.0</kafka>
  </properties>

  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-runtime</artifactId>
      <version>${kafka}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-mirror</artifactId>
      <version>${kafka}</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
