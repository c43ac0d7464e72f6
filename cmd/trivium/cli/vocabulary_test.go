package cli

import (
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

// commonVerbs are those of the command reference, with the words that may begin their help.
var commonVerbs = map[string][]string{
	"list":     {"List"},
	"describe": {"Show"},
	"create":   {"Create"},
	"set":      {"Create", "Set", "Change", "Restrict"},
	"delete":   {"Delete"},
	"clear":    {"Remove"},
	"remove":   {"Remove", "Permanently"},
}

// actions are the other subcommands. Before you add one, check that no common verb has its meaning.
var actions = map[string]string{
	"backup":         "status verify",
	"cluster":        "certs drain finalize force-quorum isolate move rebalance settings shrink status version",
	"config":         "check init show",
	"connection":     "close events",
	"debug":          "bundle",
	"definitions":    "apply diff export import",
	"exchange":       "log",
	"group":          "rewind",
	"identity":       "restore revoke",
	"migrate":        "kafka mosquitto rabbitmq",
	"profile":        "use",
	"queue":          "delete-settled move pause purge receive-mqtt redrive replay resume retry search",
	"role":           "tags",
	"rule":           "allow deny test",
	"shovel":         "start stop",
	"tenant":         "alter purge-delayed",
	"tiered-storage": "relocate status",
	"topic":          "alter delete-settled receive-mqtt replay search",
	"transaction":    "abort",
	"user":           "password roles tags",
}

// allCommands returns cmd and the commands below it.
func allCommands(cmd *cobra.Command) []*cobra.Command {
	list := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		list = append(list, allCommands(sub)...)
	}
	return list
}

func TestVerbsAreThoseOfTheReference(t *testing.T) {
	for _, object := range root().Commands() {
		for _, cmd := range object.Commands() {
			openings, isCommon := commonVerbs[cmd.Name()]
			opening, _, _ := strings.Cut(cmd.Short, " ")
			switch {
			case isCommon && !slices.Contains(openings, opening):
				t.Errorf("%s: got the help %q, want one that begins with one of %q", cmd.CommandPath(), cmd.Short, openings)
			case !isCommon && !slices.Contains(strings.Fields(actions[object.Name()]), cmd.Name()):
				t.Errorf("%s: got an unknown verb, want a common one or an action of %s", cmd.CommandPath(), object.Name())
			}
		}
	}
}

func TestVerbsOfAnObjectBeginWithTheSameArguments(t *testing.T) {
	required := regexp.MustCompile(` [A-Z-]+`)
	for _, object := range root().Commands() {
		// The verb that ends an object has just the arguments that identify it.
		i := slices.IndexFunc(object.Commands(), func(cmd *cobra.Command) bool {
			return cmd.Name() == "delete" || cmd.Name() == "clear"
		})
		if i < 0 {
			continue
		}
		want := strings.Join(required.FindAllString(object.Commands()[i].Use, -1), "")

		for _, cmd := range object.Commands() {
			// These two take what to look at, which need not be one of the objects.
			if cmd.Name() == "list" || cmd.Name() == "test" {
				continue
			}
			if got := strings.TrimPrefix(cmd.Use, cmd.Name()); !strings.HasPrefix(got, want) {
				t.Errorf("%s: got the arguments %q, want them to begin with %q", cmd.CommandPath(), got, want)
			}
		}
	}
}

func TestAliasesAreMarkedAsRabbitMQForms(t *testing.T) {
	for _, cmd := range allCommands(root()) {
		_, forms, _ := strings.Cut(cmd.Long, "RabbitMQ's form works too:")
		for _, alias := range cmd.Aliases {
			if !strings.Contains(forms, alias) && alias != "ls" {
				t.Errorf("%s: got the alias %s, want only those that the help marks as RabbitMQ's", cmd.CommandPath(), alias)
			}
		}
	}
}

func TestFlagsTakeDurationsAndNoNumbersOfTimeUnits(t *testing.T) {
	timeUnit := regexp.MustCompile(`\b(ms|milliseconds|seconds|minutes|hours|days)\b`)
	for _, cmd := range allCommands(root()) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			kind := f.Value.Type()
			switch {
			case len(f.Annotations[config.SectionAnnotation]) > 0: // the package config checks the settings
			case kind == "duration":
				if err := f.Value.Set("1d12h"); err != nil {
					t.Errorf("%s --%s 1d12h: %v", cmd.CommandPath(), f.Name, err)
				}
			case (strings.Contains(kind, "int") || strings.Contains(kind, "float")) && timeUnit.MatchString(f.Name+" "+f.Usage):
				t.Errorf("%s --%s: got a number, want a duration", cmd.CommandPath(), f.Name)
			}
		})
	}
}

func TestDurationsAreSentInTheUnitOfTheAPI(t *testing.T) {
	for line, want := range map[string]string{
		"queue create q --argument x-message-ttl=1h --argument note=1h":          `{"note":"1h","x-message-ttl":3600000}`,
		"queue create q --argument x-expires=1us":                                `{"x-expires":1}`,
		`policy set p ^q {"expires":"1d","max-age":"1h","message-ttl":5}`:        `{"expires":86400000,"max-age":"1h","message-ttl":5}`,
		"topic alter t --config segment.ms=1m --config retention.ms=-1":          `{"retention.ms":"-1","segment.ms":"60000"}`,
		"shovel set s reconnect-delay=1m --stopped":                              `"reconnect-delay":60,`,
		"queue create q --argument x-max-age=7d --argument x-retention=1d12h":    `{"x-max-age":"7D","x-retention":"129600s"}`,
		"queue create q --argument x-max-age=1h30m --argument x-retention=1h30m": `{"x-max-age":"5400s","x-retention":"1h30m"}`,
		`policy set p ^q {"max-age":"7d"}`:                                       `{"max-age":"7D"}`,
		"cluster set replace_after 1d":                                           `{"cluster.replace_after":"24h0m0s"}`,
		"queue create q --argument x-start-offset=2d":                            `{"x-start-offset":"2D"}`,
		"cluster set data_groups 0":                                              `{"cluster.data_groups":"0"}`,
		"group rewind g 0":                                                       `{"to":"0"}`,
		"group rewind g 2026-01-31T12:00:00Z":                                    `{"to":"2026-01-31T12:00:00Z"}`,
	} {
		got, _, err := run(t, http.StatusOK, "{}", "", strings.Fields(line)...)
		if err != nil || !slices.ContainsFunc(got, func(a asked) bool { return strings.Contains(a.body, want) }) {
			t.Errorf("%s: got requests %v, error %v; want one with %s", line, got, err, want)
		}
	}

	before := time.Now()
	got, _, err := run(t, http.StatusOK, "", "", "group", "rewind", "g", "1h")
	var body struct{ To time.Time }
	if err != nil || json.Unmarshal([]byte(got[0].body), &body) != nil {
		t.Fatalf("group rewind g 1h: got requests %v, error %v; want one with a time", got, err)
	}
	if now := body.To.Add(time.Hour); now.Before(before) || now.After(time.Now()) {
		t.Errorf("group rewind g 1h at %v: got %v, want an hour earlier", before, body.To)
	}
}

func TestOnlyTheDelayHeaderTakesADuration(t *testing.T) {
	for header, want := range map[string]string{
		"x-delay=1h":   "3600000",
		"x-delay=2000": "2000",
		"x-expires=1h": "1h",
		"delay=1h":     "1h",
	} {
		name, value, _ := strings.Cut(header, "=")
		if got := command.ConvertHeader(name, value); got != want {
			t.Errorf("--header %s: got the value %q, want %q", header, got, want)
		}
	}
}

func TestHelpAndMessagesSayTenant(t *testing.T) {
	term := regexp.MustCompile(`(?i)[^{-]vhost|virtual host`) // but not as a placeholder or in the name of a setting
	for _, cmd := range allCommands(root()) {
		help := strings.Join([]string{cmd.Use, cmd.Short, cmd.Long, cmd.Example, cmd.LocalFlags().FlagUsages()}, "\n")
		for line := range strings.Lines(help) {
			if term.MatchString(line) && !strings.Contains(line, "RabbitMQ") {
				t.Errorf("%s: got %q, want \"tenant\"", cmd.CommandPath(), line)
			}
		}
	}

	for reason, want := range map[string]string{
		"NOT_ALLOWED - vhost a not found":               "NOT_ALLOWED - tenant a not found",
		"vhost 'a' not found":                           "tenant 'a' not found",
		"no queue 'my vhost' in vhost 'vhost'":          "no queue 'my vhost' in tenant 'vhost'",
		"the limit is reached (vhost limit max-queues)": "the limit is reached (tenant limit max-queues)",
		"User not authorised to access virtual host":    "you have no permissions in this tenant",
	} {
		_, _, err := run(t, http.StatusBadRequest, `{"error":"bad_request","reason":"`+reason+`"}`, "", "queue", "create", "q")
		if err == nil || describe(err) != want {
			t.Errorf("the reason %q: got %v, want it printed as %q", reason, err, want)
		}
	}

	_, out, err := run(t, http.StatusOK,
		`{"vhost":"a","name":"vhost","reason":"no queue 'q' in vhost 'a'"}`, "", "route", "describe", "r")
	want := "Route\n  Name    vhost\n  Tenant  a\n  Reason  no queue 'q' in tenant 'a'\n"
	if err != nil || out != want {
		t.Errorf("route describe: got %q, error %v; want %q", out, err, want)
	}
}
