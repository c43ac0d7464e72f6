package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Start begins or resumes the copies of topics, gives them the current settings of their sources, and
// imports the ACLs. Finished and failed topics stay as they are. With dryRun it only reports what it would
// do, after it has read the next batch of each partition. A topic that cannot be copied is refused, and does not
// stop the others. Errors: those of Status and of shovel.Service.PutMigration.
func (s *Service) Start(ctx context.Context, req *Request, dryRun bool) (*api.MigrationReport, error) {
	if err := users.CheckRunsAs("migration", req.User); err != nil {
		return nil, err
	}
	v, err := s.newSurvey(ctx, req)
	if err != nil {
		return nil, err
	}
	defer v.kafka.Close()

	v.describeSettings(ctx)
	v.listGroups(ctx)
	access, err := v.readAccess(ctx, req.AllACLs)
	switch {
	case errors.Is(err, ErrACLsRefused):
		v.NotCopied = append(v.NotCopied, "the ACLs, which Kafka did not list, so their denials do not protect the copies; "+
			"--finish needs them, and they take Describe on the cluster")
	case err != nil:
		return nil, kernel.NewError(kernel.CodePrecondition,
			"failed to list the ACLs of Kafka, so no copy was started: %v", err)
	}
	v.adviseOnBrokers(ctx)
	if dryRun {
		v.probe(ctx)
		forEach(v.topics, func(t *comparedTopic) { v.begin(ctx, t, true) })
		v.checkTopicQuota()
		return v.report(), nil
	}

	// The ACLs are imported first, so that their denials are in force before the first record arrives.
	if err := s.cfg.Users.AddACLs(ctx, req.Tenant, access.added); err != nil {
		return nil, err
	}
	v.spec.Migration.ACLs = access.imported

	// The shovel is stored before the topics are changed, so that no topic is read-only without a shovel. It is stored
	// again below if another request has deleted it as unneeded in the meantime.
	if err := s.cfg.Shovels.PutMigration(ctx, v.spec); err != nil {
		return nil, err
	}
	forEach(v.topics, func(t *comparedTopic) { v.begin(ctx, t, false) })

	var putErr error
	if _, ok := s.cfg.Shovels.Get(req.Tenant, shovel.MigrationName); !ok {
		putErr = s.cfg.Shovels.PutMigration(ctx, v.spec)
	}

	// EndMigration deletes the shovel only if no topic is being migrated, as when all were refused.
	return v.report(), errors.Join(putErr, s.cfg.Shovels.EndMigration(ctx, req.Tenant))
}

// readSettings reads the settings of the topics.
func (v *survey) readSettings(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	v.kafka.DescribeSettings(ctx, v.sources())
}

// describeSettings reads the settings of the topics, and adds those that cannot be copied to NotCopied.
func (v *survey) describeSettings(ctx context.Context) {
	v.readSettings(ctx)
	for _, from := range v.sources() {
		if _, refused := topology.AcceptSettings(from.Settings); len(refused) > 0 {
			v.NotCopied = append(v.NotCopied,
				fmt.Sprintf("settings of topic '%s' that Trivium does not accept: %s", from.Name, strings.Join(refused, ", ")))
		}
	}
}

// topicSpec returns the specification of the copy of a source topic. describeSettings must have been called.
func (v *survey) topicSpec(from *SourceTopic) topology.TopicSpec {
	from.Settings[kernel.ReplicationFactor] = strconv.Itoa(from.Replicas)
	config, _ := topology.AcceptSettings(from.Settings)
	name, _ := kafkaname.ToTopic(from.Name)

	spec := topology.NewTopicSpec(name, int32(len(from.Partitions)), config)
	spec.Migration = &kernel.TopicMigration{Source: sourceID(v.spec.Migration.Cluster, from)}
	return spec
}

// begin starts or resumes the copy of a topic. If it cannot, it sets t.Reason, and marks the topic as refused unless
// it is already being copied. With dryRun it changes only t.
func (v *survey) begin(ctx context.Context, t *comparedTopic, dryRun bool) {
	if t.State == api.MigrationFinished || t.State == api.MigrationFailed {
		return
	}

	var err error
	switch {
	case t.source == nil || slices.Contains(t.positions, nil): // evaluate has set Reason
		err = errors.New(t.Reason)
	case t.source.Err != nil:
		err = t.source.Err
	case dryRun && t.Reason != "": // a real run starts despite an unreadable partition
		err = errors.New(t.Reason)
	case t.hasOwnRecords():
		err = errors.New(reasonOwnRecords)
	default:
		spec := v.topicSpec(t.source)
		err = v.client.CheckMigration(spec)
		if err == nil && !dryRun {
			err = v.client.BeginMigration(ctx, spec)
		}
	}

	switch {
	case err != nil && t.State == api.MigrationCopying:
		t.Reason = err.Error()
	case err != nil:
		t.State, t.Reason = api.MigrationRefused, err.Error()
	case !dryRun:
		t.State = api.MigrationCopying
	}
}

// listGroups adds the consumer groups that have offsets in the selected topics to Groups. It adds share groups, and
// groups whose offsets cannot be copied, to NotCopied. The latter also set Blocked.
func (v *survey) listGroups(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	fail := func(what string, err error) {
		text := fmt.Sprintf("the offsets of %s: %v", what, err)
		v.NotCopied, v.Blocked = append(v.NotCopied, text), cmp.Or(v.Blocked, "failed to copy "+text)
	}
	groups, err := v.kafka.Groups(ctx, false)
	if err != nil {
		fail("groups, until Kafka lists them", err)
	}

	selected := map[string]bool{}
	for _, t := range v.topics {
		selected[t.Name] = true
	}
	for _, g := range groups {
		g.Offsets = slices.DeleteFunc(g.Offsets, func(o GroupOffset) bool { return !selected[o.Topic] })
		switch err := v.s.checkOffsets(&g); {
		case err != nil:
			fail(fmt.Sprintf("group '%.300s'", g.Name), err)
		case g.Share:
			v.NotCopied = append(v.NotCopied,
				fmt.Sprintf(
					"the acknowledgements of share group '%s'; --finish copies its start offsets, and the jobs above them may repeat",
					g.Name,
				))
		case len(g.Offsets) > 0:
			v.Groups = append(v.Groups, g.Name)
		}
	}
}

// checkOffsets returns why the offsets of a group cannot be copied, or nil.
func (s *Service) checkOffsets(g *Group) error {
	if g.Share {
		return kernel.CheckName(topology.KindGroup, g.Name)
	}
	if g.Err != nil || len(g.Offsets) == 0 {
		return g.Err
	}
	if slices.ContainsFunc(g.Offsets, func(o GroupOffset) bool { return len(o.Metadata) > consumergroup.MaxOffsetMetadata }) {
		return fmt.Errorf("the metadata of an offset is longer than %d bytes", consumergroup.MaxOffsetMetadata)
	}
	return kernel.CheckGroupID(kafkaname.ToGroup(g.Name))
}
