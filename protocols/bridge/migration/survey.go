package migration

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Request names a migration and some of its topics.
type Request struct {
	Tenant string
	// User has the permissions with which topics are created and written. The caller checks that it may act
	// as that user, reach other brokers and change access rules.
	User string
	// URI is the address of Kafka, as for a shovel. Empty means that of the running migration.
	URI string
	// Topics holds names in Kafka. Empty means all topics.
	Topics []string
	// AllACLs also imports the ACLs that apply to queues and topics outside the migration, and those that
	// were removed here after their import.
	AllACLs bool
	// KeepOffsets and TakeOffsets name the groups whose offsets may differ between the two sides when the migration
	// finishes. A group in KeepOffsets keeps the offsets that it has here. A group in TakeOffsets gets those of Kafka.
	KeepOffsets, TakeOffsets []string

	asOperator bool // the request only reads, and needs no User
}

// State is how far the migration of a topic is.
type State string

// The states of a topic.
const (
	NotStarted State = "not_started"
	Refused    State = "refused" // it cannot start
	Copying    State = "copying"
	Failed     State = "failed" // the copy has stopped for good, and is read-only
	Finished   State = "finished"
	Aborted    State = "aborted"
)

// Report compares the two sides of a migration.
type Report struct {
	Topics []*TopicReport `json:"topics"` // by name
	// Blocked is why the shovel does not copy all its topics and groups now, or in a dry run why it would not.
	Blocked string `json:"blocked,omitempty"`
	// Obstacles holds the reasons against finishing that belong to no topic.
	Obstacles []string `json:"obstacles,omitempty"`

	// Only Finish sets Reading, Sides and Notes. Notes has a sentence about each thing that clients will notice,
	// and about each group of the Request that is unknown.
	Reading *Reading `json:"reading,omitempty"`
	Sides   []Side   `json:"sides,omitempty"`
	Notes   []string `json:"notes,omitempty"`

	// Start sets all of the following fields. Finish sets all except Groups.
	Groups []string `json:"groups,omitempty"` // whose offsets are copied
	ACLs   int      `json:"acls"`             // how many are imported
	// NewACLs names the imported ACLs that the tenant did not have before.
	NewACLs []string `json:"new_acls,omitempty"`
	// NotCopied has a sentence about each thing that stays behind.
	NotCopied []string `json:"not_copied,omitempty"`
	Advice    []Advice `json:"advice,omitempty"`
}

// Side describes a topic or a group in Kafka and here, for a table.
type Side struct {
	Name  string `json:"name"`
	Kafka string `json:"kafka"`
	Here  string `json:"here"`
}

// TopicReport compares the two sides of a topic.
type TopicReport struct {
	Name   string `json:"name"` // in Kafka
	State  State  `json:"state"`
	Reason string `json:"reason,omitempty"` // why it is refused or failed, or its offsets are unknown
	// Ends holds the end of each partition in Kafka. It is empty if they are unknown.
	Ends []int64 `json:"ends"`
	// Copied holds the end of the copy of each of those partitions. Stable holds its last stable offset in
	// Kafka, beyond which nothing can be copied yet.
	Copied []int64 `json:"copied,omitempty"`
	Stable []int64 `json:"stable,omitempty"`
	// Left counts the stable offsets in Kafka that are not copied, including those without a record.
	Left int64 `json:"left"`
	// Obstacles holds the reasons against finishing the topic. Only Finish sets it.
	Obstacles []string `json:"obstacles,omitempty"`

	source    *SourceTopic  // nil if Kafka does not have it
	topic     *kernel.Topic // nil if this cluster does not have it
	positions []*position   // by partition of topic; nil where they are unknown
}

// Reached reports whether the copy has all stable offsets below the Ends of an earlier report.
func (t *TopicReport) Reached(ends []int64) bool {
	for index, copied := range t.Copied {
		goal := t.Stable[index]
		if index < len(ends) {
			goal = min(goal, ends[index])
		}
		if copied < goal {
			return false
		}
	}
	return t.Reason == ""
}

// survey is one comparison of the topics in Kafka with their copies here. Start, Status and Finish each make a survey
// and return its Report.
type survey struct {
	Report
	s       *Service
	spec    *shovel.Spec // for the request
	running *shovel.Spec // nil if the tenant has no migration
	client  *topology.Client
	kafka   Kafka
}

// errNoMigration returns the CodeNotFound for a tenant without a migration.
func errNoMigration(tenant string) error {
	return kernel.NewError(kernel.CodeNotFound, "vhost '%s' has no running migration from Kafka", tenant)
}

// newSurvey compares the topics of a request. The caller must close its client of Kafka.
func (s *Service) newSurvey(ctx context.Context, req *Request) (_ *survey, err error) {
	v := &survey{s: s, Report: Report{Topics: []*TopicReport{}}}
	uri := req.URI
	if running, ok := s.cfg.Shovels.Get(req.Tenant, shovel.MigrationName); ok && running.Migration != nil {
		v.running, uri = running, cmp.Or(uri, running.Source.URIs[0])
	}
	if uri == "" {
		return nil, errNoMigration(req.Tenant)
	}

	v.spec, err = shovel.NewMigration(req.Tenant, req.User, uri)
	if err != nil {
		return nil, err
	}
	if req.asOperator {
		v.spec.Owner = kernel.Unrestricted
	}

	v.client, err = s.cfg.Shovels.Client(v.spec)
	if err != nil {
		return nil, err
	}
	v.kafka, err = s.dial(v.spec)
	if err != nil {
		return nil, kernel.NewError(kernel.CodeInvalid, "%v", err)
	}

	if err := v.compare(ctx, req.Topics); err != nil {
		v.kafka.Close()
		return nil, err
	}
	return v, nil
}

// compare fills in the topics.
func (v *survey) compare(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	cluster, all, err := v.kafka.Topics(ctx)
	switch {
	case err != nil:
		return kernel.NewError(kernel.CodePrecondition, "failed to list the topics of %s: %v",
			shovel.Redact(v.spec.Source.URIs[0]), err)
	case v.running != nil && v.running.Migration.Cluster != cluster:
		return kernel.NewError(kernel.CodePrecondition, "the tenant is migrating from another Kafka cluster, %s",
			shovel.Redact(v.running.Source.URIs[0]))
	}
	v.spec.Migration.Cluster = cluster

	if err := v.selectTopics(all, names); err != nil {
		return err
	}
	v.locate(ctx) // first, so that no copy is ahead of the offsets
	v.kafka.ListOffsets(ctx, v.sources())
	for _, t := range v.Topics {
		t.evaluate(cluster)
	}
	return nil
}

// selectTopics lists the named topics, or else those of Kafka and those that are being migrated.
func (v *survey) selectTopics(all []*SourceTopic, names []string) error {
	known := map[string]*TopicReport{}
	for name, from := range indexByName(all) {
		t, _ := v.s.cfg.View.State().Topic(v.spec.Tenant, kernel.Plain, name)
		known[from.Name] = &TopicReport{Name: from.Name, source: from, topic: t}
	}
	for _, t := range v.s.migrated(v.spec.Tenant) {
		if name, _ := kafkaname.FromTopic(t.Name); known[name] == nil && (t.Migrating() || len(names) > 0) {
			known[name] = &TopicReport{Name: name, topic: t}
		}
	}

	if len(names) == 0 {
		names = slices.Collect(maps.Keys(known))
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if known[name] == nil {
			return kernel.NewError(kernel.CodePrecondition, "Kafka has no topic '%s' that the user may describe", name)
		}
		v.Topics = append(v.Topics, known[name])
	}
	return nil
}

// sources returns the selected topics that Kafka has.
func (v *survey) sources() (list []*SourceTopic) {
	for _, t := range v.Topics {
		if t.source != nil {
			list = append(list, t.source)
		}
	}
	return list
}

// locate asks the leaders for the positions of the topics that exist here.
func (v *survey) locate(ctx context.Context) {
	var queries []func()
	for _, t := range v.Topics {
		if t.topic == nil {
			continue
		}
		t.positions = make([]*position, t.topic.Partitions)
		for index := range t.topic.Partitions {
			queries = append(queries, func() {
				// After an error the position stays nil, which evaluate reports.
				t.positions[index], _ = v.s.write(ctx,
					datagroup.Partition{Topic: t.topic.ID, Index: index}, &datagrouppb.CopyRequest{})
			})
		}
	}
	forEach(queries, func(query func()) { query() })
}

// evaluate sets the exported fields of a topic.
func (t *TopicReport) evaluate(cluster string) {
	t.State, t.Ends = t.storedState(), []int64{}
	switch {
	case t.State == Failed:
		t.Reason = t.topic.Migration.Failure
	case t.source == nil:
		t.Reason = errNoSource.Error()
	case t.source.Err != nil:
		t.Reason = t.source.Err.Error()
	case t.State != NotStarted && t.topic.Migration.Source != sourceID(cluster, t.source):
		t.Reason = "it is the copy of another Kafka topic of that name"
	case slices.Contains(t.positions, nil):
		t.Reason = "a partition has no leader here"
	default:
		t.measure()
	}
}

func (t *TopicReport) storedState() State {
	if t.topic == nil || t.topic.Migration == nil {
		return NotStarted
	}
	switch m := t.topic.Migration; {
	case m.State == kernel.MigrationFinished:
		return Finished
	case m.State == kernel.MigrationAborted:
		return Aborted
	case m.Failure != "":
		return Failed
	}
	return Copying
}

// measure sets Ends and Left, or else Reason.
func (t *TopicReport) measure() {
	var ends []int64
	for index := range t.source.Partitions {
		from := &t.source.Partitions[index]
		if from.Err != nil {
			t.Reason = fmt.Sprintf("partition %d in Kafka: %v", index, from.Err)
			return
		}
		ends = append(ends, from.End)
		t.Copied, t.Stable = append(t.Copied, t.positionOf(index).GetCopied()), append(t.Stable, from.Stable)
		t.Left += offsetsLeft(from, t.positionOf(index))
	}
	t.Ends = ends
}

// positionOf returns the position of a partition, or nil if it does not exist here.
func (t *TopicReport) positionOf(index int) *position {
	if index >= len(t.positions) {
		return nil
	}
	return t.positions[index]
}

// hasOwnRecords reports whether clients have written to the topic here.
func (t *TopicReport) hasOwnRecords() bool {
	return slices.ContainsFunc(t.positions, func(at *position) bool { return at.GetEnd() != at.GetCopied() })
}

// describeShovel sets Blocked if the migration's shovel is blocked, stopped or down.
func (v *survey) describeShovel(ctx context.Context) {
	if v.running == nil {
		return
	}
	switch status := v.s.cfg.Shovels.States(ctx, []*shovel.Spec{v.running})[0]; status.State {
	case shovel.Blocked:
		v.Blocked = status.Reason
	case shovel.Stopped, shovel.Down:
		v.Blocked = fmt.Sprintf("shovel '%s' is %s", shovel.MigrationName, status.State)
	}
}

// Status compares the topics of a migration. Errors: CodeNotFound, CodeInvalid (the URI), CodeAccessRefused,
// and CodePrecondition if Kafka does not answer, is another cluster or lacks a named topic.
func (s *Service) Status(ctx context.Context, tenant string) (*Report, error) {
	v, err := s.newSurvey(ctx, &Request{Tenant: tenant, asOperator: true})
	if err != nil {
		return nil, err
	}
	defer v.kafka.Close()

	v.describeShovel(ctx)
	return &v.Report, nil
}
