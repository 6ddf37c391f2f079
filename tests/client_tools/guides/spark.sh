#!/bin/sh
# Gives Spark the pinned S3A connector, so that it downloads nothing, and keeps it on loopback.

set_up() {
    export SPARK_LOCAL_IP=127.0.0.1 SPARK_LOCAL_DIRS="$PWD/spark" AWS_EC2_METADATA_DISABLED=true
    export PYSPARK_SUBMIT_ARGS="--driver-class-path '$TOOLS/maven/hadoop-aws/libraries/*' -c spark.ui.enabled=false pyspark-shell"
}

after() { :; }

tear_down() { :; }
