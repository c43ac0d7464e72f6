package kernel

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"unicode"
)

func TestShellsReadTheNamesOfACommandExactly(t *testing.T) {
	names := []string{
		"orders", "", "two words", "two  spaces", " edge ", "`exit 1`", "$(exit 1)", "$HOME", "it's", `"`, `\`, `a\\b`,
		`\'; exit 1; #`, "=ls", "~", "*", "{a,b}", "!!", "%s", "a;b", "#", "--url=http://x", "-\t", "a\nb", "\x1b[2J", "\r%d\\",
		"ü", "no\u00a0break", "\u202eright", "\xff\xfe", "\t1",
	}
	line := Command("a tenant", []string{"queue", "purge", "--key=\t'"}, names...)
	want := append([]string{"queue", "purge", "--key=\t'", "--tenant=a tenant", "--"}, names...)

	if strings.Contains(line, "  ") || strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
		t.Errorf("got the command %q, want printable text without a run of spaces", line)
	}

	for _, shell := range []string{"sh", "bash", "zsh", "fish"} {
		t.Run(shell, func(t *testing.T) {
			if _, err := exec.LookPath(shell); err != nil {
				t.Skipf("%s is not installed", shell)
			}

			cmd := exec.Command(shell, "-c", `printf '%s\000'`+strings.TrimPrefix(line, "trivium"))
			cmd.Env = append(cmd.Environ(), "HOME="+t.TempDir())
			out, err := cmd.Output()

			if got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00"); err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: got the arguments %q, error %v; want %q", line, got, err, want)
			}
		})
	}
}

func TestNoCommandIsSuggestedForAnotherName(t *testing.T) {
	long := (&DiscardSource{Queue: strings.Repeat("q", 2*maxExampleText)}).clone()

	for name, got := range map[string]string{
		"with NUL":                Command("", []string{"queue", "purge"}, "orders\x00"),
		"with a final line break": Command("", []string{"queue", "purge"}, "orders\n"),
		"that was shortened":      DiscardMQTTOff.Advice(&long),
	} {
		if !strings.HasSuffix(got, noCommand) {
			t.Errorf("a name %s: got %q, want %q", name, got, noCommand)
		}
	}
}
