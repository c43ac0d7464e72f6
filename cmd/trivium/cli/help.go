package cli

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

// commandGroups orders the commands in the help. The last group also gets those that cobra adds.
var commandGroups = []struct {
	title    string
	commands []string
}{
	{"Run a node", []string{"serve", "config", "health", "hash-password"}},
	{"Send and read messages", []string{"pub", "sub", "bench"}},
	{"Manage queues, topics and routing", []string{"queue", "topic", "exchange", "binding", "group", "retained", "route", "shovel", "policy", "definitions"}},
	{"Inspect clients", []string{"connection", "channel", "consumer", "session", "transaction"}},
	{"Find out what is wrong", []string{"status", "find", "trace", "log-level", "debug"}},
	{"Control access", []string{"user", "role", "identity", "tenant", "permission", "topic-permission", "rule", "quota"}},
	{"Operate a cluster", []string{"cluster", "node", "backup", "restore", "recover", "accept-loss", "tiered-storage", "migrate"}},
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

// commonFlags are the flags of serve that its help shows first.
var commonFlags = []string{"dev", "config", "data", "amqp", "mqtt", "kafka", "http", "admin-user", "admin-password", "admin-password-file", "help"}

// printFlagsBySection is a usage function that lists the common flags, and then the others by the
// sections of the configuration file.
func printFlagsBySection(cmd *cobra.Command) error {
	const common = "Common flags"
	titles := []string{common}
	sets := map[string]*pflag.FlagSet{common: {}}
	cmd.Flags().SortFlags = false
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		title := common
		if section := f.Annotations[config.SectionAnnotation]; len(section) > 0 && !slices.Contains(commonFlags, f.Name) {
			title = "Flags of the section " + section[0]
		}
		if sets[title] == nil {
			titles = append(titles, title)
			sets[title] = &pflag.FlagSet{}
		}
		sets[title].AddFlag(f)
	})

	w := cmd.OutOrStderr()
	_, err := fmt.Fprintf(w, "Usage:\n  %s\n", cmd.UseLine())
	for _, title := range titles {
		fmt.Fprintf(w, "\n%s:\n%s", title, sets[title].FlagUsages())
	}
	return err
}
