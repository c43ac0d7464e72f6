package arch

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestCommandsAndConsoleSayTenant allows RabbitMQ's term only in a line that names RabbitMQ or AMQP.
func TestCommandsAndConsoleSayTenant(t *testing.T) {
	term := regexp.MustCompile(`(?i)virtual host`)
	explained := regexp.MustCompile(`RabbitMQ|AMQP`)
	for _, pattern := range []string{
		"docs/reference/commands.md", "docs/reference/configuration.md", // generated from the program's help
		"protocols/admin/console/static/*.js", "protocols/admin/console/static/pages/*.js",
		"cmd/trivium/deploy/monitoring/*.json",
	} {
		paths, _ := filepath.Glob(filepath.Join("..", "..", "..", pattern))
		if len(paths) == 0 {
			t.Errorf("%s: got no files", pattern)
		}

		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			for i, line := range strings.Split(string(text), "\n") {
				if term.MatchString(line) && !explained.MatchString(line) {
					t.Errorf("%s:%d: got %q, want \"tenant\"", path, i+1, term.FindString(line))
				}
			}
		}
	}
}
