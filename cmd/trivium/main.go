// Command trivium is a message broker in which AMQP, MQTT and Kafka
// clients share one log, and the tools that go with it.
package main

import (
	"os"

	"github.com/trivium-mq/trivium/cmd/trivium/cli"
)

func main() { os.Exit(cli.Run()) }
