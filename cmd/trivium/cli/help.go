package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
)

// commandGroups orders the commands in the help. The last group also gets cobra's help and completion commands.
var commandGroups = []struct {
	title    string
	commands []string
}{
	{"Run a node", []string{"demo", "serve", "config", "health", "hash-password"}},
	{"Send and read messages", []string{"pub", "sub", "bench"}},
	{"Manage queues, topics and routing", []string{
		"queue", "topic", "exchange", "binding", "group", "retained", "route", "shovel", "link", "policy", "definitions",
	}},
	{"Inspect clients", []string{"connection", "channel", "consumer", "session", "transaction"}},
	{"Find out what is wrong", []string{"status", "find", "explain", "trace", "log-level", "debug"}},
	{"Control access", []string{"user", "role", "identity", "tenant", "permission", "topic-permission", "rule", "quota"}},
	{"Operate a cluster", []string{
		"cluster", "node", "backup", "restore", "recover", "promote", "accept-loss", "tiered-storage", "migrate",
	}},
	{"Set up this tool", []string{"profile", "version"}},
}

// groupCommands assigns the commands of root to commandGroups.
func groupCommands(root *cobra.Command) {
	for _, g := range commandGroups {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, cmd := range root.Commands() {
			if slices.Contains(g.commands, cmd.Name()) {
				cmd.GroupID = g.title
			}
		}
	}

	last := commandGroups[len(commandGroups)-1].title
	root.SetHelpCommandGroupID(last)
	root.SetCompletionCommandGroupID(last)
}

// completeHelp gives cmd and its subcommands their examples, and lets ls stand for list.
func completeHelp(cmd *cobra.Command) {
	if lines, ok := examples[command.CommandPath(cmd)]; ok {
		cmd.Example = "  trivium " + strings.Join(lines, "\n  trivium ")
	}
	if cmd.Name() == "list" {
		cmd.Aliases = append(cmd.Aliases, "ls")
	}
	for _, sub := range cmd.Commands() {
		completeHelp(sub)
	}
}

// showPlainBooleans applies WithPlainBooleans whenever a command prints its usage. Doing so earlier would miss --help,
// which cobra adds when the command runs.
func showPlainBooleans(root *cobra.Command) {
	printUsage := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		command.WithPlainBooleans(cmd.LocalFlags())
		command.WithPlainBooleans(cmd.InheritedFlags())
		return printUsage(cmd)
	})
}
