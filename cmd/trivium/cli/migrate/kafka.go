package migrate

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// envKafkaPassword holds the password for Kafka, if the URI has none.
	envKafkaPassword = "KAFKA_PASSWORD"
	// quietTime is how long the end offsets of the partitions and the committed offsets of the groups must stay
	// unchanged before --finish makes the copied topics writable.
	quietTime = 30 * time.Second
	// stallTime is how long the command waits for a copy that is blocked and makes no progress.
	stallTime = 30 * time.Second
)

// kafkaMigration is one run of `trivium migrate kafka`. The command only starts, watches and finishes the migration.
// Trivium's nodes copy the data, and continue after the command has ended.
type kafkaMigration struct {
	a *command.App
	c *command.Client

	uri, runAs               string
	topics                   []string
	dryRun, finish, abort    bool
	allACLs                  bool
	keepOffsets, takeOffsets []string

	lastLine string // the progress line that was printed last
}

func migrateKafkaCommand(a *command.App) *cobra.Command {
	m := &kafkaMigration{a: a}
	cmd := a.Verb("kafka [URI]", "Copy the topics, group offsets and ACLs of a running Kafka", 0, 1,
		func(c *command.Client, args []string) (err error) {
			m.c = c
			if len(args) > 0 {
				m.uri, err = kafkaURI(args[0])
				if err != nil {
					return err
				}
			}
			return m.run()
		})

	cmd.Long = cmd.Short + `.
URI is kafka://[USER:PASSWORD@]HOST:PORT[,HOST:PORT...], or kafkas:// for TLS, as for a shovel. Trivium's nodes connect to it.
The password may be in $` + envKafkaPassword + ` instead. A running migration remembers the URI.

Records keep their offsets. The copies are read-only, and follow Kafka also after the command has ended.
Run it again to add new topics, and with --finish when the producers and consumers have stopped.`
	cmd.Example = "  trivium migrate kafka kafka://kafka:9092 --dry-run"
	f := cmd.Flags()
	f.StringArrayVar(&m.topics, "topic", nil, "only this `topic`; may be repeated (default: all)")
	f.BoolVar(&m.dryRun, "dry-run", false, "show what would be copied and what clients would miss, and change nothing")
	f.BoolVar(&m.finish, "finish", false,
		"compare both sides for 30 seconds, and open the topics for writers if nothing is left behind")
	f.StringArrayVar(&m.keepOffsets, "keep-offsets", nil,
		"with --finish, let this `group` keep the offsets that it has in Trivium; may be repeated")
	f.StringArrayVar(&m.takeOffsets, "take-offsets", nil,
		"with --finish, replace the offsets of this `group` with those of Kafka; may be repeated")
	f.BoolVar(&m.abort, "abort", false, "stop copying, and open the topics for writers as they are")
	f.BoolVar(&m.allACLs, "all-acls", false,
		"also import the ACLs that apply to queues and topics outside the migration, and those that were removed here")
	f.StringVar(&m.runAs, "run-as", "", "the `user` whose permissions create and write the topics (default: the caller)")
	return cmd
}

// kafkaURI completes the argument of the command with its scheme and its password.
func kafkaURI(text string) (string, error) {
	if !strings.Contains(text, "://") {
		text = "kafka://" + text
	}
	u, err := shovel.ParseURI(text)
	if err != nil {
		return "", apiclient.UsageError{Err: err}
	}

	_, hasPassword := u.User.Password()
	if password := os.Getenv(envKafkaPassword); password != "" && u.User != nil && !hasPassword {
		u.User = url.UserPassword(u.User.Username(), password)
	}
	return u.String(), nil
}

func (m *kafkaMigration) printf(format string, args ...any) {
	fmt.Fprintln(m.a.Out, command.Cell(apiclient.SayTenant(fmt.Sprintf(format, args...))))
}

func (m *kafkaMigration) run() error {
	m.c.HTTP.Timeout = 0 // the node limits each of its steps, and their number grows with the data
	switch {
	case !m.finish && len(m.keepOffsets)+len(m.takeOffsets) > 0:
		return command.Usagef("--keep-offsets and --take-offsets need --finish")
	case m.abort && (m.finish || m.dryRun):
		return command.Usagef("--abort cannot be combined with --finish or --dry-run")
	case m.abort:
		return m.runAbort()
	case m.finish:
		return m.runFinish()
	}
	return m.runStart()
}

// settings returns what the flags say about the migration.
func (m *kafkaMigration) settings() api.MigrationSettings {
	settings := api.MigrationSettings{
		MigrationScope: api.MigrationScope{User: m.runAs},
		URI:            m.uri,
		DryRun:         m.dryRun,
		AllACLs:        m.allACLs,
	}
	for _, topic := range m.topics {
		settings.Topics = append(settings.Topics, api.TopicName(topic))
	}
	return settings
}

// tryFinish asks the cluster to compare itself with Kafka, and to finish the migration if nothing has changed since
// earlier. earlier is the Reading in the previous report, or nil for the first comparison.
func (m *kafkaMigration) tryFinish(earlier *api.MigrationReading) (*api.MigrationReport, error) {
	body := api.MigrationFinish{
		MigrationSettings: m.settings(),
		Reading:           earlier,
		KeepOffsets:       m.keepOffsets,
		TakeOffsets:       m.takeOffsets,
	}
	return m.call(api.FinishMigration.Call(api.FinishMigrationRequest{TenantPath: m.a.SelectedTenant(), Body: body}))
}

// call sends a request. While the cluster is unavailable, it retries the request for up to retryLimit.
func (m *kafkaMigration) call(call api.Call) (*api.MigrationReport, error) {
	for began := time.Now(); ; {
		report := &api.MigrationReport{}
		err := m.c.Do(call, report)
		if apiclient.IsNotFound(err) && m.uri == "" {
			return nil, errors.New("no migration from Kafka is running; give its URI")
		}

		refusal, answered := errors.AsType[*apiclient.Error](err)
		unavailable := answered && refusal.Status >= http.StatusInternalServerError
		// A GET only follows a successful request, so its failure is probably temporary.
		interrupted := call.Method == http.MethodGet && !apiclient.IsNotFound(err)
		if err == nil || (!unavailable && !interrupted) || time.Since(began) > retryLimit {
			return report, err
		}

		m.progressf("retrying: %v", err)
		if !wakeup.Sleep(m.c.Ctx, migrationInterval) {
			return nil, m.c.Ctx.Err()
		}
	}
}

// progressf prints a line about the progress, unless it repeats the previous line.
func (m *kafkaMigration) progressf(format string, args ...any) {
	if line := fmt.Sprintf(format, args...); line != m.lastLine {
		m.lastLine = line
		m.printf("%s", line)
	}
}

func (m *kafkaMigration) runStart() error {
	report, err := m.call(api.StartMigration.Call(api.StartMigrationRequest{
		TenantPath: m.a.SelectedTenant(),
		Body:       m.settings(),
	}))
	if err != nil {
		return err
	}
	m.printPlan(report)

	if !m.dryRun {
		if err := m.awaitCopy(report); err != nil {
			return err
		}
	}
	if n := countTopics(report, api.MigrationRefused) + countTopics(report, api.MigrationFailed); n > 0 {
		return fmt.Errorf("%d of %d topics cannot be copied; see above", n, len(report.Topics))
	}
	if m.dryRun {
		return predictedFailure(report)
	}

	if countTopics(report, api.MigrationCopying) > 0 {
		m.printf("The copies have caught up. They follow Kafka, and are read-only.")
		m.printf("To switch, stop the producers and consumers, and run this command with --finish.")
	}
	return nil
}

// predictedFailure returns why the copy would fail after a dry run that has refused no topic, or nil.
func predictedFailure(report *api.MigrationReport) error {
	for _, t := range report.Topics {
		if t.State == api.MigrationCopying && t.Reason != "" {
			return fmt.Errorf("topic '%s' cannot be copied now: %s", t.Name, t.Reason)
		}
	}
	if report.Blocked != "" {
		return fmt.Errorf("the migration would be blocked: %s", report.Blocked)
	}
	return nil
}

func countTopics(report *api.MigrationReport, state api.MigrationState) (n int) {
	for _, t := range report.Topics {
		if t.State == state {
			n++
		}
	}
	return n
}

// printPlan prints the report of a start.
func (m *kafkaMigration) printPlan(report *api.MigrationReport) {
	copying, importing := "copying", "imported"
	if m.dryRun {
		copying, importing = "would copy", "would import"
	}

	for _, t := range report.Topics {
		switch {
		case t.State == api.MigrationFinished:
			m.printf("topic '%s': finished", t.Name)
		case t.State == api.MigrationRefused || t.State == api.MigrationFailed:
			m.printf("topic '%s': %s: %s", t.Name, t.State, t.Reason)
		case t.Reason != "":
			m.printf("topic '%s': waiting: %s", t.Name, t.Reason)
		default:
			m.printf("topic '%s': %s %d offsets in %d partitions", t.Name, copying, t.Left, len(t.Ends))
		}
	}
	for _, name := range report.Groups {
		m.printf("group '%s': %s its offsets", name, copying)
	}

	m.printf("%s %d ACLs", importing, report.ACLs)
	m.printImport(report)
	m.printObstacles("before --finish", report)
	m.printf(
		"Retention counts from the time of the copy, not from the timestamps of the records, " +
			"so old records stay longer than in Kafka.")
}

// printImport prints the ACLs that a run adds, what stays behind, and what clients would miss.
func (m *kafkaMigration) printImport(report *api.MigrationReport) {
	for _, acl := range report.NewACLs {
		m.printf("new ACL: %s", acl)
	}
	for _, line := range report.NotCopied {
		m.printf("not copied: %s", line)
	}
	for _, advice := range report.Advice {
		m.printf("warning: %s", advice.Problem)
		for _, command := range advice.Commands {
			m.printf("    %s", command)
		}
	}
}

// awaitCopy waits until each topic that earlier shows as being copied has reached the end offsets in that report, and
// prints the progress. It fails if the copy of such a topic fails or stays blocked.
func (m *kafkaMigration) awaitCopy(earlier *api.MigrationReport) error {
	// The goals stay fixed, because a copy would never reach the current end while producers are writing.
	goals := map[string][]int64{}
	for _, t := range earlier.Topics {
		if t.State == api.MigrationCopying {
			goals[t.Name] = t.Ends
		}
	}

	var stall stallTimer
	for len(goals) > 0 {
		if !wakeup.Sleep(m.c.Ctx, migrationInterval) {
			return m.c.Ctx.Err()
		}
		report, err := m.call(api.GetMigration.Call(m.a.SelectedTenant()))
		if err != nil {
			return err
		}

		var left int64
		behind := map[string][]int64{}
		for _, t := range report.Topics {
			goal, awaited := goals[t.Name]
			switch {
			case !awaited:
			case t.State == api.MigrationFailed:
				return fmt.Errorf("the copy of topic '%s' has stopped: %s", t.Name, t.Reason)
			case t.State == api.MigrationCopying && !t.Reached(goal):
				behind[t.Name] = goal
				left += t.Left
			}
		}

		goals = behind
		m.progressf("%d offsets left in %d topics", left, len(goals))
		if stall.expired(left, report.Blocked) && len(goals) > 0 {
			return fmt.Errorf("the migration is blocked, and goes on once the cause is removed: %s", report.Blocked)
		}
	}
	return nil
}

// stallTimer measures for how long a blocked migration has made no progress.
type stallTimer struct {
	left  int64
	since time.Time
}

// expired reports whether the migration has been blocked without progress for stallTime. left is the number of offsets
// that remain to be copied, and blocked is Report.Blocked.
func (s *stallTimer) expired(left int64, blocked string) bool {
	if blocked == "" || left < s.left || s.since.IsZero() {
		s.since = time.Now()
	}
	s.left = left
	return time.Since(s.since) > stallTime
}

func (m *kafkaMigration) runFinish() error {
	m.printf("This command cannot stop producers. What they write to Kafka after it has succeeded is not copied.")
	report, err := m.tryFinish(nil)
	if err != nil {
		return err
	}
	quietUntil := time.Now().Add(quietTime)

	// An obstacle of a topic that is not being copied does not go away by waiting, so it is reported at once.
	lasting := func(t *api.MigrationTopicReport) bool {
		return t.State != api.MigrationCopying && len(t.Obstacles) > 0
	}
	waits := countTopics(report, api.MigrationCopying) > 0 && !m.dryRun && !slices.ContainsFunc(report.Topics, lasting)
	if waits {
		if report, err = m.finishWhenQuiet(report, quietUntil); err != nil {
			return err
		}
	}

	m.printImport(report)
	for _, line := range report.Notes {
		m.printf("%s", line)
	}
	var rows [][3]string
	for _, side := range report.Sides {
		rows = append(rows, [3]string{side.Name, side.Kafka, side.Here})
	}
	if err := printSides(m.a, "Kafka", rows); err != nil {
		return err
	}

	if n := m.printObstacles("cannot finish", report); n > 0 {
		return fmt.Errorf("the migration is not finished because of the %d obstacles above; no topic was opened", n)
	}
	if m.dryRun {
		m.printf("Nothing is left behind now. Without --dry-run, the command also watches both sides for %v.", quietTime)
		return nil
	}

	for _, t := range report.Topics {
		m.printf("topic '%s': finished", t.Name)
	}
	m.printf("The topics are open for writers. Start the clients with the address of Trivium.")
	return nil
}

// finishWhenQuiet waits until the copies have caught up and the time until has come. It then finishes the topics,
// provided that no offset has changed since the report earlier.
func (m *kafkaMigration) finishWhenQuiet(earlier *api.MigrationReport, until time.Time) (*api.MigrationReport, error) {
	m.printObstacles("waiting", earlier)
	m.printf("watching the partitions and groups of both sides for %v", quietTime)
	if err := m.awaitCopy(earlier); err != nil {
		return nil, err
	}
	if !wakeup.Sleep(m.c.Ctx, time.Until(until)) {
		return nil, m.c.Ctx.Err()
	}
	return m.tryFinish(earlier.Reading)
}

// printObstacles prints each obstacle of a report after a label, and returns their number.
func (m *kafkaMigration) printObstacles(label string, report *api.MigrationReport) (n int) {
	for _, line := range report.Obstacles {
		m.printf("%s: %s", label, line)
	}
	for _, t := range report.Topics {
		for _, line := range t.Obstacles {
			m.printf("%s: topic '%s': %s", label, t.Name, line)
		}
		n += len(t.Obstacles)
	}
	return n + len(report.Obstacles)
}

func (m *kafkaMigration) runAbort() error {
	abort := api.AbortMigrationRequest{TenantPath: m.a.SelectedTenant(), Body: m.settings().MigrationScope}
	report, err := m.call(api.AbortMigration.Call(abort))
	if err != nil {
		return err
	}
	for _, t := range report.Topics {
		m.printf("topic '%s': aborted", t.Name)
	}
	m.printf("Stopped copying %d topics. Nothing was deleted, and they are open for writers.", len(report.Topics))
	return nil
}
