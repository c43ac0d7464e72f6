package cli

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
)

const (
	watchCluster = "; watch it with `trivium cluster status`, or repeat the command"
	watchImport  = "a part of the definitions may have been changed, and the node may still change more; repeat the command to finish"
)

// afterInterrupt says what becomes of the work of an interrupted command, by the command's path. It has the commands that
// take several steps, and can stop a node or discard data. `promote` and `restore` handle an interruption themselves.
var afterInterrupt = map[string]string{
	"cluster remove": "if the removal has started, it goes on; watch it with `trivium cluster status`, " +
		"or end it with `trivium cluster remove NODE --cancel`",
	"cluster shrink": "the removals that have started go on; watch them with `trivium cluster status`, " +
		"and repeat the command to finish, or end each with `trivium cluster remove NODE --cancel`",
	"cluster force-quorum": "if the recovery has started, it goes on" + watchCluster,
	"cluster drain":        "if the change has started, it goes on" + watchCluster,
	"cluster rebalance":    "if the change has started, it goes on" + watchCluster,
	"cluster isolate":      "if the split has started, it goes on" + watchCluster,
	"accept-loss":          "with --yes, the node may still give up messages; `trivium accept-loss` lists those that remain",
	"definitions import":   watchImport,
	"definitions apply":    watchImport,
	"migrate mosquitto":    "a part may have been imported; repeat the command to finish",
	"migrate rabbitmq": "the shovels that have started go on taking messages from RabbitMQ; " +
		"watch them with `trivium shovel list`, and repeat the command to resume",
	"migrate kafka": "the copies that have started go on, and so does a last step of --finish or --abort; " +
		"repeat the command to watch them and to resume",
	"recover": "the command has stopped, and a repair may be unfinished; repeat the command before you start the node",
}

// explainInterrupts makes cmd and its subcommands return their texts of afterInterrupt at a signal.
func explainInterrupts(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		explainInterrupts(sub)
	}
	text, listed := afterInterrupt[command.CommandPath(cmd)]
	if !listed {
		return
	}

	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if command.IsOn(cmd, "dry-run") || command.IsOn(cmd, "check") { // it changes nothing
			return run(cmd, args)
		}
		interrupted, stop := command.CatchInterrupt(context.Background())
		defer stop()

		// The command may be waiting for an answer at the terminal, or reading a disk. It ends with the process.
		result := make(chan error, 1)
		go func() { result <- run(cmd, args) }()
		select {
		case err := <-result:
			return err
		case <-interrupted.Done():
			return command.InterruptedError{Err: errors.New("interrupted; " + text)}
		}
	}
}

// endByInterrupt lets SIGINT end the process. A shell stops its script only then, and would take an exit code for an
// ordinary failure, as in `trivium promote || trivium promote --accept-loss`. It returns if the signal has no effect.
func endByInterrupt() {
	signal.Reset(os.Interrupt)
	if self, err := os.FindProcess(os.Getpid()); err == nil && self.Signal(os.Interrupt) == nil {
		time.Sleep(time.Second) // another thread may receive the signal
	}
}
