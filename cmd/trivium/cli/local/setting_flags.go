package local

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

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
		fmt.Fprintf(&text, "\n%s:\n%s", title, command.WithPlainBooleans(sets[title]).FlagUsagesWrapped(helpWidth))
	}
	if !all {
		fmt.Fprintf(&text, "\nEach setting has a flag, a variable and a key in the configuration file. --%s lists them all.\n",
			helpAllFlag)
	}

	_, err := io.WriteString(cmd.OutOrStderr(), text.String())
	return err
}
