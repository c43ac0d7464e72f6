package remote

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func statusCommand(a *command.App) *cobra.Command {
	cmd := a.Verb("status", "List what is wrong with the cluster, and what to do about it", 0, 0,
		func(c *command.Client, _ []string) error {
			var rows command.RawList
			if err := c.Do(api.ListProblems.Call(a.ListedTenant()), &rows); err != nil {
				return err
			}

			problems := make([]api.Problem, len(rows))
			errors := 0
			for i := range rows {
				if err := json.Unmarshal(rows[i], &problems[i]); err != nil {
					return fmt.Errorf("unexpected response from the node: %w", err)
				}
				if problems[i].Severity == "error" {
					errors++
				}
			}

			if a.Format == "table" {
				printProblems(a, problems)
			} else if err := a.Print(rows, nil); err != nil {
				return err
			}
			if errors > 0 {
				return fmt.Errorf("errors: %d, warnings: %d", errors, len(problems)-errors)
			}
			return nil
		})

	cmd.Long = "List what is refused, discarded, stuck or failing, missing nodes and replicas, and other problems,\n" +
		"each with its object, its age and what to do. Exit with 1 if one of them is an error, which needs an\n" +
		"operator now. Users without the monitoring tag see the problems of their tenants."
	return cmd
}

func printProblems(a *command.App, problems []api.Problem) {
	if len(problems) == 0 {
		fmt.Fprintln(a.Out, "No problems.")
	}
	for _, p := range problems {
		since := time.UnixMilli(p.Since)
		printWrapped(a, strings.ToUpper(command.Cell(p.Severity))+": "+command.Cell(p.Title))
		if where := problemLocation(&p); where != "" {
			printWrapped(a, "  Where:  "+command.Cell(where))
		}
		fmt.Fprintf(a.Out, "  Since:  %s (%v)\n", since.Format(time.DateTime), max(time.Since(since), 0).Round(time.Second))
		printWrapped(a, "  Detail: "+
			onLines(apiclient.SayTenant(p.Message), " For example: ", " Cause: ", " Last success: ", " Not checked: "))

		advice, command := cutCommand(command.Cell(p.Advice))
		printWrapped(a, "  To do:  "+advice)
		if command != "" { // it is never wrapped, so that it can be copied
			fmt.Fprintln(a.Out, nextLine[1:]+command)
		}
		fmt.Fprintln(a.Out)
	}
}

// cutCommand splits an advice before the command that follows "run:". It changes nothing within a command, whose names
// may contain the same words.
func cutCommand(advice string) (text, command string) {
	before, after, found := strings.Cut(advice, ": trivium ")
	if !found || !strings.HasSuffix(before, "run") {
		return advice, ""
	}
	return before + ":", "trivium " + after
}

// printWrapped prints lines of text. At a terminal, it breaks them between words before the terminal would within one.
func printWrapped(a *command.App, text string) {
	if file, isFile := a.Out.(*os.File); isFile {
		if width, _, err := term.GetSize(int(file.Fd())); err == nil {
			text = wrap(text, cmp.Or(width, 80))
		}
	}
	fmt.Fprintln(a.Out, text)
}

// wrap breaks the lines of text at spaces so that they fit into width columns, unless a single word is too long.
func wrap(text string, width int) string {
	const indent = len(nextLine) - 1
	var lines []string
	for line := range strings.SplitSeq(text, "\n") {
		words := strings.Split(line, " ")
		current := words[0]
		for _, word := range words[1:] {
			length := utf8.RuneCountInString(current)
			if length > indent && length+1+utf8.RuneCountInString(word) > width {
				lines = append(lines, current)
				current = nextLine[1:] + word
			} else {
				current += " " + word
			}
		}
		lines = append(lines, current)
	}
	return strings.Join(lines, "\n")
}

// nextLine begins an indented line that continues the value of a problem's field.
const nextLine = "\n          "

// onLines breaks text into lines before each of the labels. Each label must begin with a space.
func onLines(text string, labels ...string) string {
	text = command.Cell(text)
	for _, label := range labels {
		text = strings.Replace(text, label, nextLine+label[1:], 1)
	}
	return text
}

// problemLocation names the object, the tenant and the node of a problem, as far as it has them.
func problemLocation(p *api.Problem) string {
	var parts []string
	if p.Object != "" {
		parts = append(parts, strings.ReplaceAll(p.ObjectType, "_", " ")+" "+p.Object)
	}
	if p.VHost != "" {
		parts = append(parts, "tenant "+p.VHost)
	}
	if p.Node != "" && p.ObjectType != "node" {
		parts = append(parts, "node "+p.Node)
	}
	return strings.Join(parts, ", ")
}
