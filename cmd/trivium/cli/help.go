package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

// commandGroups orders the commands in the help. The last group also gets cobra's help and completion commands.
var commandGroups = []struct {
	title    string
	commands []string
}{
	{"Run a node", []string{"demo", "serve", "config", "health", "hash-password"}},
	{"Send and read messages", []string{"pub", "sub", "bench"}},
	{"Manage queues, topics and routing", []string{
		"queue", "topic", "exchange", "binding", "group", "retained", "route", "shovel", "policy", "definitions",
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
	if lines, ok := examples[commandPath(cmd)]; ok {
		cmd.Example = "  trivium " + strings.Join(lines, "\n  trivium ")
	}
	if cmd.Name() == "list" {
		cmd.Aliases = append(cmd.Aliases, "ls")
	}
	for _, sub := range cmd.Commands() {
		completeHelp(sub)
	}
}

// commonFlags are the flags of settings that the help shows. The others need --help-all.
var commonFlags = []string{
	"data", "amqp", "mqtt", "kafka", "http", "admin-user", "admin-password-file",
	"tls-cert", "tls-key", "node-id", "cluster", "join", "log-level",
}

// helpAllFlag asks for the help with the flags of all settings.
const helpAllFlag = "help-all"

// helpWidth is the number of columns at which descriptions of flags are wrapped.
const helpWidth = 120

// addSettingFlags gives cmd a flag for each setting. The help shows only commonFlags, unless --help-all is given.
// cmd.RunE must already be set, because addSettingFlags wraps it.
func addSettingFlags(cmd *cobra.Command, flags *config.Flags) {
	flags.Register(cmd.Flags())
	all := cmd.Flags().Bool(helpAllFlag, false, "show the flags of all settings")
	cmd.SetUsageFunc(func(cmd *cobra.Command) error { return printFlags(cmd, *all) })

	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *all {
			return cmd.Help()
		}
		return run(cmd, args)
	}
}

// The titles in the help that are not those of a section.
const (
	commonTitle   = "Common flags"
	advancedTitle = "Advanced flags, which a minor release may change"
)

// titleOf returns the title under which the help lists a flag.
func titleOf(f *pflag.Flag) string {
	section := f.Annotations[config.SectionAnnotation]
	_, advanced := f.Annotations[config.AdvancedAnnotation]
	switch {
	case len(section) == 0 || slices.Contains(commonFlags, f.Name):
		return commonTitle
	case advanced:
		return advancedTitle
	}
	return "Flags of the section " + section[0]
}

// printFlags prints the usage with the common flags. If all is set, the other flags follow, grouped by the sections of
// the configuration file.
func printFlags(cmd *cobra.Command, all bool) error {
	titles := []string{commonTitle}
	sets := map[string]*pflag.FlagSet{commonTitle: {}, advancedTitle: {}}
	cmd.Flags().SortFlags = false
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		title := titleOf(f)
		if sets[title] == nil {
			titles = append(titles, title)
			sets[title] = &pflag.FlagSet{}
		}
		sets[title].AddFlag(f)
	})

	titles = append(titles, advancedTitle)
	if !all {
		titles = titles[:1]
	}

	var text strings.Builder
	fmt.Fprintf(&text, "Usage:\n  %s\n", cmd.UseLine())
	for _, title := range titles {
		fmt.Fprintf(&text, "\n%s:\n%s", title, withPlainBooleans(sets[title]).FlagUsagesWrapped(helpWidth))
	}
	if !all {
		fmt.Fprintf(&text, "\nEach setting has a flag, a variable and a key in the configuration file. --%s lists them all.\n",
			helpAllFlag)
	}

	_, err := io.WriteString(cmd.OutOrStderr(), text.String())
	return err
}

// plainBoolean hides the IsBoolFlag method of a flag's value. The flag still needs no argument, because it keeps its
// NoOptDefVal.
type plainBoolean struct{ pflag.Value }

// withPlainBooleans changes flags so that their help has --force where pflag would print --force[=true|false]. It
// returns flags.
func withPlainBooleans(flags *pflag.FlagSet) *pflag.FlagSet {
	flags.VisitAll(func(f *pflag.Flag) {
		if _, isBoolean := f.Value.(interface{ IsBoolFlag() bool }); isBoolean {
			f.Value = plainBoolean{f.Value}
		}
	})
	return flags
}

// showPlainBooleans applies withPlainBooleans whenever a command prints its usage. Doing so earlier would miss --help,
// which cobra adds when the command runs.
func showPlainBooleans(root *cobra.Command) {
	printUsage := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		withPlainBooleans(cmd.LocalFlags())
		withPlainBooleans(cmd.InheritedFlags())
		return printUsage(cmd)
	})
}
