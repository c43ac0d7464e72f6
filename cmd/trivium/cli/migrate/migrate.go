// Package migrate has the commands that move an installation of RabbitMQ, Kafka or Mosquitto to a cluster. Each reads
// the other broker or its files, and writes through the HTTP API.
package migrate

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/rabbitmq"
)

const (
	// migrationInterval is the pause between two checks of a migration from Kafka.
	migrationInterval = time.Second
	// retryLimit is how long that migration waits for a broker that does not answer.
	retryLimit = 5 * time.Minute
)

// Command returns `trivium migrate`, with a subcommand for each kind of broker.
func Command(a *command.App) *cobra.Command {
	var m rabbitmq.Options
	cmd := a.Verb("rabbitmq URL", "Copy the definitions and messages of a running RabbitMQ", 1, 1,
		func(c *command.Client, args []string) error {
			m.URL = args[0]
			m.Tenant = a.Tenant
			return rabbitmq.Migrate(&c.Client, m, migrationOutput{a})
		})

	cmd.Long = cmd.Short + `.
URL is that of its management API, with an administrator. The password may be in $` + rabbitmq.EnvPassword + ` instead.
The command imports the definitions and copies the streams. It takes messages from a queue only with --pull
or --finish. Run it again to resume, and with --finish when all clients have switched.`
	cmd.Example = "  trivium migrate rabbitmq http://admin@rabbitmq:15672 --dry-run"
	f := cmd.Flags()
	f.BoolVar(&m.DryRun, "dry-run", false, "show what would be imported and pulled, and change nothing")
	f.BoolVar(&m.Overwrite, "overwrite", false,
		"replace the users, permissions and policies that Trivium has with those of RabbitMQ")
	f.StringArrayVar(&m.Pull, "pull", nil,
		"move the messages of this `queue` now, even if its workers are still at RabbitMQ; may be repeated")
	f.BoolVar(&m.Finish, "finish", false, "pull every queue, compare both brokers, and succeed only if nothing is left behind")
	f.BoolVar(&m.AcceptDeleted, "accept-deleted", false,
		"with --finish, give up the messages of the queues that RabbitMQ has deleted during the migration")
	f.BoolVar(&m.AcceptDifferences, "accept-differences", false,
		"go on although definitions or effective policies differ from RabbitMQ's; changes nothing")
	f.StringVar(&m.AMQPURL, "amqp-url", "",
		"`URL` of RabbitMQ's AMQP listener, for this command and for Trivium's nodes (default: ask RabbitMQ)")
	f.StringVar(&m.CAFile, "source-ca-file", "", "PEM `file` with the CA certificate that verifies RabbitMQ")
	return command.Noun("migrate", "Migrate from another broker", cmd, migrateKafkaCommand(a), migrateMosquittoCommand(a))
}

// migrationOutput implements rabbitmq.Output.
type migrationOutput struct{ a *command.App }

func (o migrationOutput) Line(text string) {
	fmt.Fprintln(o.a.Out, command.Cell(apiclient.SayTenant(text)))
}

func (o migrationOutput) Sides(rows [][3]string) error { return printSides(o.a, "RabbitMQ", rows) }

func (o migrationOutput) Import(report json.RawMessage, dryRun bool) error {
	_, err := o.a.PrintImportReport(report, dryRun, true)
	return err
}
