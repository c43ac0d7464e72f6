package migration

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// sites follows the part on backups of docs/guides/second-site.md. The primary site has the topic "orders", of which the group
// "billing" has read 60 records, and the queue "jobs", of whose ten jobs six are acknowledged.
type sites struct {
	t       *testing.T
	guide   string
	dir     string // for the files that the guide names
	primary *harness.Broker
	source  *side
}

func startPrimarySite(t *testing.T) *sites {
	slow.Skip(t)
	guide, err := os.ReadFile("../../../docs/guides/second-site.md")
	harness.Must(t, err)
	s := &sites{t: t, guide: string(guide), dir: t.TempDir(), primary: harness.StartAlone(t)}

	s.source = connect(t, s.primary.Addresses)
	s.source.create("orders", 1)
	s.source.produce(records("orders", 1, 100))
	s.source.commit("billing", "orders", 60)

	_, ch := s.primary.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "jobs")
	for range 10 {
		harness.PublishConfirmed(t, ch, "", "jobs", amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("job")})
	}
	for range 6 {
		_, _, err := ch.Get("jobs", true)
		harness.Must(t, err)
	}

	wait.Equal(t, "the jobs at the primary site", 4, func() int { return s.source.depth(ch, "jobs") })
	return s
}

var guideCommand = regexp.MustCompile(`(?m)^    trivium (.+)$`)

// follow runs the commands of a section of the guide.
func (s *sites) follow(heading string) {
	s.t.Helper()
	_, section, _ := strings.Cut(s.guide, "\n### "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	commands := guideCommand.FindAllStringSubmatch(section, -1)
	if len(commands) == 0 {
		s.t.Fatalf("the guide has no commands under %q", heading)
	}

	names := strings.NewReplacer(
		"primary:15672", s.primary.HTTP,
		"/srv/", s.dir+"/",
	)

	for _, command := range commands {
		args := strings.Fields(command[1])
		for i := range args {
			args[i] = names.Replace(args[i])
		}
		harness.ExpectOutput(s.t, 0, args)
	}
}

// wantState checks the number of records in "orders", the offset of "billing" and the number of ready jobs.
func (s *sites) wantState(restored *side, orders int64, offset string, jobs int) {
	s.t.Helper()
	if got := restored.bounds("orders")[0]; got != [2]int64{0, orders} {
		s.t.Errorf("offsets of orders at the second site = %v, want 0 to %d", got, orders)
	}
	wait.Equal(s.t, "the offset of the group", offset, func() string { return restored.committed("billing", "orders") })
	_, ch := restored.at.DialAMQP(s.t)
	wait.Equal(s.t, "the jobs at the second site", jobs, func() int { return restored.depth(ch, "jobs") })

	next := records("orders", 1, 1)
	restored.produce(next)
	if next[0].Offset != orders {
		s.t.Errorf("offset of the next record = %d, want %d", next[0].Offset, orders)
	}
}

func TestSecondSiteFromBackupLosesWhatCameLater(t *testing.T) {
	s := startPrimarySite(t)
	s.follow("Make backups")
	s.source.produce(records("orders", 1, 50))
	s.source.commit("billing", "orders", 120)

	s.primary.Kill()
	s.follow("Restore at the second site")
	restored := connect(t, harness.StartAlone(t, "--data", filepath.Join(s.dir, "trivium")).Addresses)

	s.wantState(restored, 100, "60 (at 60)", 4)
}
