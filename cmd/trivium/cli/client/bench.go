package client

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/bench"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
)

func benchCommand() *cobra.Command {
	o := bench.Options{}
	var format string
	cmd := &cobra.Command{
		Use:   "bench SCENARIO",
		Short: "Run a benchmark against a broker",
		Long: "Run a benchmark against Trivium or another broker.\n\nScenarios:\n  " + strings.Join(bench.Names(), "\n  ") +
			"\n\nThe queue or topic named by --name is deleted and recreated.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return apiclient.UsageError{Err: fmt.Errorf("bench takes one scenario; see --help")}
			}

			if format != "text" && format != "json" {
				return command.Usagef("--output must be text or json, not %q", format)
			}

			if o.Name == "" {
				o.Name = "trivium-bench-" + args[0]
			}
			if o.Server == "" {
				o.Server = defaultBenchServer(args[0])
			}

			ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
			defer stop()

			res, err := bench.Run(ctx, args[0], o)
			if err != nil {
				return err
			}
			if format == "json" {
				return res.JSON(os.Stdout)
			}
			res.Text(os.Stdout)
			return nil
		},
	}

	f := cmd.Flags()
	f.StringVarP(&o.Server, "server", "s", "", "broker's host:port (default: the protocol's port on 127.0.0.1; AMQP for mixed)")
	f.StringVar(&o.MQTTServer, "mqtt-server", "127.0.0.1:1883", "MQTT host:port for mixed")
	f.StringVar(&o.PublishServer, "publish-server", "", "host:port for the publishers of amqp-live (default: --server)")
	f.StringVar(&o.ConsumeServer, "consume-server", "", "host:port for the consumers of amqp-live (default: --server)")
	f.StringVar(&o.User, "user", "", "user (AMQP default guest; MQTT default none)")
	f.StringVar(&o.Password, "password", "", "password")
	f.IntVar(&o.Size, "size", 100, "payload `bytes`")
	f.StringVar(&o.Payload, "payload", bench.PayloadJSON, "content of the messages: json, random or repeated")
	command.DurationVar(f, &o.Duration, "duration", 10*time.Second, "how long to publish")
	f.IntVar(&o.Messages, "messages", 0, "number of messages to publish; overrides --duration")
	f.IntVar(&o.Publishers, "publishers", 1, "number of publishing connections")
	f.IntVar(&o.Consumers, "consumers", 1, "number of consuming connections for amqp-live and mqtt-live")
	f.IntVar(&o.Queues, "queues", 1, "number of queues for amqp-live")
	f.IntVar(&o.Outstanding, "outstanding", 1000, "maximum unconfirmed messages per publisher")
	f.IntVar(&o.Prefetch, "prefetch", 1000, "maximum unacknowledged messages per consumer")
	f.IntVar(&o.Rate, "rate", 0, "total messages per second; 0 = as fast as possible")
	f.StringVar(&o.QueueType, "queue-type", "quorum", "AMQP x-queue-type; empty sends none")
	f.IntVar(&o.Priorities, "priorities", 0,
		"give AMQP messages a random one of this many priorities; use with --queue-type classic")
	f.StringVar(&o.Name, "name", "", "queue or topic to use (default trivium-bench-SCENARIO)")
	f.IntVar(&o.Partitions, "partitions", 1, "partitions of the Kafka topic")
	f.IntVar(&o.Batch, "batch", 0, "maximum messages per write; 0 = up to 64 KiB, 1 = flush every publish")
	f.IntVar(&o.QoS, "qos", 0, "QoS of the publishes and subscriptions of mqtt-live")
	f.BoolVar(&o.MQTT5, "mqtt5", false, "use MQTT 5 instead of 3.1.1 in mqtt-live")
	f.BoolVar(&o.Shared, "shared", false, "let the consumers of mqtt-live share one subscription")
	f.IntVar(&o.Topics, "topics", 1, "number of topics of each publisher in mqtt-live")
	f.IntVar(&o.PID, "pid", 0, "process ID of the broker, to measure its CPU time")
	f.StringVarP(&format, "output", "o", "text", "output `format`: text, or json for one line of JSON")
	return cmd
}

func defaultBenchServer(scenario string) string {
	switch {
	case strings.HasPrefix(scenario, "kafka"):
		return "127.0.0.1:9092"
	case strings.HasPrefix(scenario, "mqtt"):
		return "127.0.0.1:1883"
	default:
		return "127.0.0.1:5672"
	}
}
