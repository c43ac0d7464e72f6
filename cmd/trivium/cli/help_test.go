package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
)

var (
	shellWord = regexp.MustCompile(`'[^']*'|\S+`)
	// exampleLine matches the arguments of trivium in a line of shell, up to a redirection.
	exampleLine = regexp.MustCompile(`^  (?:.* \| )?trivium (.*?)(?: [<>] \S+)?$`)
)

// parseExample returns the command of an example, after checking its flags and the number of its arguments.
func parseExample(line string) (*cobra.Command, error) {
	match := exampleLine.FindStringSubmatch(line)
	if match == nil {
		return nil, command.Usagef("it does not run trivium")
	}
	words := shellWord.FindAllString(match[1], -1)
	for i := range words {
		words[i] = strings.Trim(words[i], "'")
	}

	cmd, rest, err := root().Find(words)
	if err != nil {
		return nil, err
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return nil, err
	}
	if err := command.RefuseIgnoredFlags(cmd, nil); err != nil {
		return nil, err
	}
	return cmd, cmd.ValidateArgs(cmd.Flags().Args())
}

func TestEveryCommandWithArgumentsHasAnExampleThatParses(t *testing.T) {
	for _, cmd := range allCommands(root()) {
		isShown := false
		for line := range strings.Lines(cmd.Example) {
			shown, err := parseExample(strings.TrimSuffix(line, "\n"))
			if err != nil || (shown.HasSubCommands() && shown.Args == nil) {
				t.Errorf("%s: the example %q: got the error %v, want a complete command", cmd.CommandPath(), line, err)
				continue
			}
			isShown = isShown || shown.CommandPath() == cmd.CommandPath()
		}

		if takesArguments := strings.Contains(cmd.Use, " "); takesArguments && !isShown {
			t.Errorf("%s: got the examples %q, want one of this command", cmd.CommandPath(), cmd.Example)
		}
	}

	for path := range examples {
		if cmd, _, _ := root().Find(strings.Fields(path)); command.CommandPath(cmd) != path {
			t.Errorf("got examples for %q, want only those of commands", path)
		}
	}
}
