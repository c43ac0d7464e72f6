package migration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Finish compares the two sides, and lists the obstacles. If there are none, it copies the settings, the ACLs
// and the groups' offsets a last time, and opens the topics for writers. It opens all or none.
//
// earlier is the Reading of an earlier call for the same topics. Whatever has moved since is an
// obstacle, so the caller decides for how long both sides must have been quiet. With nil or with dryRun,
// Finish opens nothing. With earlier or with dryRun it reads the compacted topics in full, which has no time
// limit. An aborted topic is left out unless the request names it. Errors: those of Status.
func (s *Service) Finish(ctx context.Context, req *Request, earlier *api.MigrationReading, dryRun bool) (*api.MigrationReport, error) {
	for _, name := range req.KeepOffsets {
		if slices.Contains(req.TakeOffsets, name) {
			return nil, kernel.NewError(kernel.CodeInvalid,
				"group '%s' cannot both keep its offsets and take those of Kafka", name)
		}
	}

	v, err := s.newVerdict(ctx, req, earlier)
	if err != nil {
		return nil, err
	}
	defer v.kafka.Close()

	opens := earlier != nil && !dryRun
	hasRead := v.isClear() && (opens || dryRun) && v.compareKeys(ctx)
	if !opens || !v.isClear() {
		return v.report(), nil
	}

	if hasRead { // either side may have moved meanwhile
		if v, err = s.newVerdict(ctx, req, earlier); err != nil {
			return nil, err
		}
		defer v.kafka.Close()
	}
	if v.isClear() {
		err = v.open(ctx)
	}
	return v.report(), err
}

// verdict is a survey that has also looked for the obstacles to finishing. Finish opens the topics only if the verdict
// has found no obstacle.
type verdict struct {
	*survey
	req    *Request
	groups []Group // in Kafka
	sides  []*groupSides
	access *accessPlan // nil if no topic is left to finish
}

// newVerdict compares the two sides once. earlier may be nil. The caller must close the client of Kafka.
func (s *Service) newVerdict(ctx context.Context, req *Request, earlier *api.MigrationReading) (*verdict, error) {
	compared, err := s.newSurvey(ctx, req)
	if err != nil {
		return nil, err
	}

	v := &verdict{survey: compared, req: req}
	v.Reading = &api.MigrationReading{Ends: map[string][]int64{}, Groups: map[string]api.MigrationGroupReading{}}
	if len(req.Topics) == 0 {
		v.topics = slices.DeleteFunc(v.topics, func(t *comparedTopic) bool { return t.State == api.MigrationAborted })
	}
	for _, t := range v.topics {
		v.Reading.Ends[t.Name] = t.Ends
		t.findObstacles(earlier)
	}

	v.checkShovel(ctx)
	v.compareStarts(ctx)
	for _, t := range v.topics {
		v.Sides = append(v.Sides, t.describeSides())
	}
	if len(v.copying()) > 0 {
		v.access = v.checkAccess(ctx, req.AllACLs)
		v.groups = v.checkGroups(ctx)
		v.compareGroups(ctx, earlier)
	}
	return v, nil
}

// isClear reports whether there is no obstacle.
func (v *verdict) isClear() bool {
	return len(v.Obstacles) == 0 && !slices.ContainsFunc(v.topics, func(t *comparedTopic) bool { return len(t.Obstacles) > 0 })
}

// objectf adds an obstacle that belongs to no topic.
func (v *survey) objectf(format string, args ...any) {
	v.Obstacles = append(v.Obstacles, fmt.Sprintf(format, args...))
}

// checkShovel adds an obstacle if the shovel is stopped or blocked, unless it is blocked by a topic that is not
// selected.
func (v *survey) checkShovel(ctx context.Context) {
	v.describeShovel(ctx)
	if v.Blocked == "" || len(v.copying()) == 0 {
		return
	}

	for _, other := range v.s.migrated(v.spec.Tenant) {
		isSelected := func(t *comparedTopic) bool { return t.topic != nil && t.topic.ID == other.ID }
		if strings.HasPrefix(v.Blocked, topicPart(other.Name)) && !slices.ContainsFunc(v.topics, isSelected) {
			v.Blocked = ""
			return
		}
	}
	v.objectf("the copy does not follow Kafka: %s", v.Blocked)
}

// describeSides returns the row of a topic.
func (t *comparedTopic) describeSides() api.MigrationSide {
	side := api.MigrationSide{Name: fmt.Sprintf("topic '%s'", t.Name), Kafka: "unknown", Here: "none"}
	describe := func(offsets int64, partitions int) string {
		return fmt.Sprintf("%d offsets in %d partitions", offsets, partitions)
	}

	var inKafka, here int64
	if len(t.Ends) > 0 {
		for _, from := range t.source.Partitions {
			inKafka += from.End - from.Start
		}
		side.Kafka = describe(inKafka, len(t.Ends))
	}
	if t.topic != nil {
		for _, at := range t.positions {
			here += at.GetEnd() - at.GetStart()
		}
		side.Here = describe(here, len(t.positions))
	}
	return side
}

// objectf adds an obstacle.
func (t *comparedTopic) objectf(format string, args ...any) {
	t.Obstacles = append(t.Obstacles, fmt.Sprintf(format, args...))
}

// findObstacles compares the partitions of a topic. earlier may be nil.
func (t *comparedTopic) findObstacles(earlier *api.MigrationReading) {
	switch {
	case t.State == api.MigrationNotStarted || t.State == api.MigrationAborted:
		t.objectf("it is not being migrated")
		return
	case t.State == api.MigrationFinished && t.source == nil:
		return
	case t.Reason != "":
		t.objectf("%s", t.Reason)
		return
	case t.State == api.MigrationFinished && t.Left > 0:
		t.objectf("%d offsets were written in Kafka after its migration had finished, and are not copied", t.Left)
		return
	case t.State == api.MigrationFinished:
		return
	case t.hasOwnRecords():
		t.objectf(reasonOwnRecords)
	case earlier != nil && !slices.Equal(earlier.Ends[t.Name], t.Ends):
		t.objectf("a producer has written to it in Kafka")
	}

	for index := range t.source.Partitions {
		from, at := &t.source.Partitions[index], t.positionOf(index)
		switch {
		case from.Stable < from.End:
			t.objectf("partition %d has an open transaction at offset %d", index, from.Stable)
		case at == nil:
			t.objectf("partition %d does not exist here yet", index)
		case at.Copied != from.End:
			t.objectf("partition %d ends at offset %d in Kafka, and at %d here", index, from.End, at.Copied)
		}
	}
}

// checkGroups adds the obstacles that members and errors in Kafka cause, and returns the groups.
func (v *survey) checkGroups(ctx context.Context) []Group {
	copying := v.copying()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	groups, err := v.kafka.Groups(ctx, true)
	if err != nil {
		v.objectf("failed to list the groups of Kafka: %v", err)
	}
	for i := range groups {
		g := &groups[i]
		read := g.topics()
		concerned := read == nil
		for _, t := range copying {
			concerned = concerned || read[t.Name]
			if g.Active && (read == nil || read[t.Name]) {
				t.objectf("group '%s' has members in Kafka", g.Name)
			}
		}

		if g.Err != nil && concerned {
			v.objectf("failed to read the offsets of group '%s': %v", g.Name, g.Err)
		}
		g.Err = nil
	}
	return groups
}

// checkAccess adds the obstacles that ACLs cause, and returns their import.
func (v *survey) checkAccess(ctx context.Context, all bool) *accessPlan {
	access, err := v.readAccess(ctx, all)
	if err != nil {
		v.objectf("failed to list the ACLs of Kafka, which takes Describe on the cluster: %v", err)
	}
	return access
}

// importAccess adds the ACLs of a plan, which may be nil, and records them for the topics that finish later.
func (v *survey) importAccess(ctx context.Context, access *accessPlan) error {
	if access == nil {
		return nil
	}
	if err := v.s.cfg.Users.AddACLs(ctx, v.spec.Tenant, access.added); err != nil {
		return err
	}
	if v.running == nil || slices.Equal(v.running.Migration.ACLs, access.imported) {
		return nil
	}

	next := *v.running
	next.Migration = &shovel.Migration{Cluster: v.running.Migration.Cluster, ACLs: access.imported}
	return v.s.cfg.Shovels.PutMigration(ctx, &next)
}

// topics returns the topics in which a group has offsets or assignments. It returns nil if they are unknown, so that
// the group may read any topic.
func (g *Group) topics() map[string]bool {
	unknown := g.Err != nil || (g.Active && g.Assigned == nil)
	if unknown && len(g.Offsets)+len(g.Assigned)+len(g.Unread) == 0 {
		return nil
	}

	topics := map[string]bool{}
	maps.Copy(topics, g.Assigned)
	for _, o := range g.Offsets {
		topics[o.Topic] = true
	}
	for _, name := range g.Unread {
		topics[name] = true
	}
	return topics
}

// copying returns the selected topics that are being copied.
func (v *survey) copying() []*comparedTopic {
	return slices.DeleteFunc(slices.Clone(v.topics), func(t *comparedTopic) bool { return t.State != api.MigrationCopying })
}

// open ends the migration of topics that have no obstacle.
func (v *verdict) open(ctx context.Context) error {
	var ids []kernel.TopicID
	topics := v.copying()
	for _, t := range topics {
		ids = append(ids, t.topic.ID)
	}

	v.describeSettings(ctx)
	forEach(topics, func(t *comparedTopic) { v.begin(ctx, t, false) })
	if i := slices.IndexFunc(topics, func(t *comparedTopic) bool { return t.Reason != "" }); i >= 0 {
		topics[i].objectf("failed to copy its settings: %s", topics[i].Reason)
		return nil
	}

	if err := v.importAccess(ctx, v.access); err != nil {
		return err
	}

	if err := errors.Join(v.storeOffsets(ctx, ids, false), v.storeShareOffsets()); err != nil {
		v.objectf("failed to store the offsets of %v", err)
		return nil
	}
	if err := v.client.SetMigrationState(ids, kernel.MigrationFinished, ""); err != nil {
		return err
	}
	for _, t := range topics {
		t.State = api.MigrationFinished
	}
	v.describeResult()

	// The shovel may have stored older offsets just before the topics were opened.
	return errors.Join(v.storeOffsets(ctx, ids, true), v.s.cfg.Shovels.EndMigration(ctx, v.spec.Tenant))
}

// Abort stops the copies of topics and opens them for writers. It deletes nothing, and does not need Kafka.
// The report has only the names and states. Errors: CodeAccessRefused, and CodePrecondition if a named topic
// is not being migrated.
func (s *Service) Abort(ctx context.Context, req *Request) (*api.MigrationReport, error) {
	client, err := s.cfg.Shovels.Client(&shovel.Spec{Tenant: req.Tenant, Owner: kernel.NewOwner(req.User)})
	if err != nil {
		return nil, err
	}

	var ids []kernel.TopicID
	report := &api.MigrationReport{Topics: []*api.MigrationTopicReport{}}
	for _, t := range s.migrated(req.Tenant) {
		name, _ := kafkaname.FromTopic(t.Name)
		named := slices.Contains(req.Topics, name) && t.Migration.State != kernel.MigrationFinished
		if named || (len(req.Topics) == 0 && t.Migrating()) {
			ids = append(ids, t.ID)
			report.Topics = append(report.Topics, &api.MigrationTopicReport{Name: name, State: api.MigrationAborted, Ends: []int64{}})
		}
	}
	for _, name := range req.Topics {
		if !slices.ContainsFunc(report.Topics, func(t *api.MigrationTopicReport) bool { return t.Name == name }) {
			return nil, kernel.NewError(kernel.CodePrecondition, "topic '%s' is not being migrated", name)
		}
	}

	if err := client.SetMigrationState(ids, kernel.MigrationAborted, ""); err != nil {
		return nil, err
	}
	return report, s.cfg.Shovels.EndMigration(ctx, req.Tenant)
}
