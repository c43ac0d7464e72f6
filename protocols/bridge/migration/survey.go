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
	"github.com/trivium-mq/trivium/protocols/admin/api"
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

// comparedTopic is the report on a topic, together with what it was made from.
type comparedTopic struct {
	api.MigrationTopicReport
	source    *SourceTopic  // nil if Kafka does not have it
	topic     *kernel.Topic // nil if this cluster does not have it
	positions []*position   // by partition of topic; nil where they are unknown
}

// survey is one comparison of the topics in Kafka with their copies here. Start, Status and Finish each make a survey
// and return its MigrationReport.
type survey struct {
	api.MigrationReport                  // its Topics are set by report
	topics              []*comparedTopic // by name

	s       *Service
	spec    *shovel.Spec // for the request
	running *shovel.Spec // nil if the tenant has no migration
	client  *topology.Client
	kafka   Kafka
}

// report returns the result of the survey.
func (v *survey) report() *api.MigrationReport {
	v.Topics = make([]*api.MigrationTopicReport, len(v.topics))
	for i, t := range v.topics {
		v.Topics[i] = &t.MigrationTopicReport
	}
	return &v.MigrationReport
}

// errNoMigration returns the CodeNotFound for a tenant without a migration.
func errNoMigration(tenant string) error {
	return kernel.NewError(kernel.CodeNotFound, "vhost '%s' has no running migration from Kafka", tenant)
}

// newSurvey compares the topics of a request. The caller must close its client of Kafka.
func (s *Service) newSurvey(ctx context.Context, req *Request) (_ *survey, err error) {
	v := &survey{s: s}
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
	for _, t := range v.topics {
		t.evaluate(cluster)
	}
	return nil
}

// selectTopics lists the named topics, or else those of Kafka and those that are being migrated.
func (v *survey) selectTopics(all []*SourceTopic, names []string) error {
	known := map[string]*comparedTopic{}
	for name, from := range indexByName(all) {
		t, _ := v.s.cfg.View.State().Topic(v.spec.Tenant, kernel.Plain, name)
		known[from.Name] = &comparedTopic{MigrationTopicReport: api.MigrationTopicReport{Name: from.Name}, source: from, topic: t}
	}
	for _, t := range v.s.migrated(v.spec.Tenant) {
		if name, _ := kafkaname.FromTopic(t.Name); known[name] == nil && (t.Migrating() || len(names) > 0) {
			known[name] = &comparedTopic{MigrationTopicReport: api.MigrationTopicReport{Name: name}, topic: t}
		}
	}

	if len(names) == 0 {
		names = slices.Collect(maps.Keys(known))
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if known[name] == nil {
			return kernel.NewError(kernel.CodePrecondition, "Kafka has no topic '%s' that the user may describe", name)
		}
		v.topics = append(v.topics, known[name])
	}
	return nil
}

// sources returns the selected topics that Kafka has.
func (v *survey) sources() (list []*SourceTopic) {
	for _, t := range v.topics {
		if t.source != nil {
			list = append(list, t.source)
		}
	}
	return list
}

// locate asks the leaders for the positions of the topics that exist here.
func (v *survey) locate(ctx context.Context) {
	var queries []func()
	for _, t := range v.topics {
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
func (t *comparedTopic) evaluate(cluster string) {
	t.State, t.Ends = t.storedState(), []int64{}
	switch {
	case t.State == api.MigrationFailed:
		t.Reason = t.topic.Migration.Failure
	case t.source == nil:
		t.Reason = errNoSource.Error()
	case t.source.Err != nil:
		t.Reason = t.source.Err.Error()
	case t.State != api.MigrationNotStarted && t.topic.Migration.Source != sourceID(cluster, t.source):
		t.Reason = "it is the copy of another Kafka topic of that name"
	case slices.Contains(t.positions, nil):
		t.Reason = "a partition has no leader here"
	default:
		t.measure()
	}
}

func (t *comparedTopic) storedState() api.MigrationState {
	if t.topic == nil || t.topic.Migration == nil {
		return api.MigrationNotStarted
	}
	switch m := t.topic.Migration; {
	case m.State == kernel.MigrationFinished:
		return api.MigrationFinished
	case m.State == kernel.MigrationAborted:
		return api.MigrationAborted
	case m.Failure != "":
		return api.MigrationFailed
	}
	return api.MigrationCopying
}

// measure sets Ends and Left, or else Reason.
func (t *comparedTopic) measure() {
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
func (t *comparedTopic) positionOf(index int) *position {
	if index >= len(t.positions) {
		return nil
	}
	return t.positions[index]
}

// hasOwnRecords reports whether clients have written to the topic here.
func (t *comparedTopic) hasOwnRecords() bool {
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
func (s *Service) Status(ctx context.Context, tenant string) (*api.MigrationReport, error) {
	v, err := s.newSurvey(ctx, &Request{Tenant: tenant, asOperator: true})
	if err != nil {
		return nil, err
	}
	defer v.kafka.Close()

	v.describeShovel(ctx)
	return v.report(), nil
}
