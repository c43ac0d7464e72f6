package migration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// Finish compares the two sides, and lists the obstacles. If there are none, it copies the settings, the ACLs
// and the groups' offsets a last time, and opens the topics for writers. It opens all or none.
//
// ends holds the TopicReport.Ends of an earlier call, by topic. A topic that has other ends now has an
// obstacle, so the caller decides for how long Kafka must have been quiet. With nil, Finish changes nothing.
// An aborted topic is left out unless the request names it. Errors: those of Status.
func (s *Service) Finish(ctx context.Context, req *Request, ends map[string][]int64) (*Report, error) {
	v, err := s.newSurvey(ctx, req)
	if err != nil {
		return nil, err
	}
	defer v.kafka.Close()

	if len(req.Topics) == 0 {
		v.Topics = slices.DeleteFunc(v.Topics, func(t *TopicReport) bool { return t.State == Aborted })
	}
	v.describeShovel(ctx)
	for _, t := range v.Topics {
		t.findObstacles(ends)
	}
	groups := v.checkGroups(ctx)
	access := v.checkAccess(ctx, req.AllACLs)

	ready := len(v.Obstacles) == 0 && !slices.ContainsFunc(v.Topics, func(t *TopicReport) bool { return len(t.Obstacles) > 0 })
	if ready && ends != nil {
		err = v.open(ctx, groups, access)
	}
	return &v.Report, err
}

// objectf adds an obstacle.
func (t *TopicReport) objectf(format string, args ...any) {
	t.Obstacles = append(t.Obstacles, fmt.Sprintf(format, args...))
}

// findObstacles compares the partitions of a topic. earlier may be nil.
func (t *TopicReport) findObstacles(earlier map[string][]int64) {
	switch {
	case t.State == NotStarted || t.State == Aborted:
		t.objectf("it is not being migrated")
		return
	case t.State == Finished && t.source == nil:
		return
	case t.Reason != "":
		t.objectf("%s", t.Reason)
		return
	case t.State == Finished && t.Left > 0:
		t.objectf("%d offsets were written in Kafka after its migration had finished, and are not copied", t.Left)
		return
	case t.State == Finished:
		return
	case t.hasOwnRecords():
		t.objectf(reasonOwnRecords)
	case earlier != nil && !slices.Equal(earlier[t.Name], t.Ends):
		t.objectf("a producer has written to it in Kafka")
	}

	for index := range t.source.Partitions {
		from, at := &t.source.Partitions[index], t.positionOf(index)
		switch {
		case from.Stable < from.End:
			t.objectf("partition %d has an open transaction at offset %d", index, from.Stable)
		case at == nil || at.Copied != from.End:
			t.objectf("partition %d ends at offset %d in Kafka, and at %d here", index, from.End, at.GetCopied())
		}
	}
}

// checkGroups adds the obstacles that groups cause, and returns the groups.
func (v *survey) checkGroups(ctx context.Context) []Group {
	copying := v.copying()
	if len(copying) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	groups, err := v.kafka.Groups(ctx, true)
	if err != nil {
		v.Obstacles = append(v.Obstacles, fmt.Sprintf("failed to list the groups of Kafka: %v", err))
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
			v.Obstacles = append(v.Obstacles, fmt.Sprintf("failed to read the offsets of group '%s': %v", g.Name, g.Err))
		}
		g.Err = nil
	}
	return groups
}

// checkAccess adds the obstacles that ACLs cause, and returns their import. That is nil if no topic is left
// to finish.
func (v *survey) checkAccess(ctx context.Context, all bool) *accessPlan {
	if len(v.copying()) == 0 {
		return nil
	}

	access, err := v.readAccess(ctx, all)
	if err != nil {
		v.Obstacles = append(v.Obstacles, fmt.Sprintf("failed to list the ACLs of Kafka, which takes Describe on the cluster: %v", err))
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

// topics returns the topics in which a group has offsets or assignments. It returns nil if those may be any.
func (g *Group) topics() map[string]bool {
	unknown := g.Err != nil || (g.Active && g.Assigned == nil)
	if unknown && len(g.Offsets)+len(g.Assigned) == 0 {
		return nil
	}

	topics := map[string]bool{}
	maps.Copy(topics, g.Assigned)
	for _, o := range g.Offsets {
		topics[o.Topic] = true
	}
	return topics
}

// copying returns the selected topics that are being copied.
func (v *survey) copying() []*TopicReport {
	return slices.DeleteFunc(slices.Clone(v.Topics), func(t *TopicReport) bool { return t.State != Copying })
}

// open ends the migration of topics that have no obstacle.
func (v *survey) open(ctx context.Context, groups []Group, access *accessPlan) error {
	var ids []kernel.TopicID
	positions := map[datagroup.Partition]*position{}
	topics := v.copying()
	for _, t := range topics {
		ids = append(ids, t.topic.ID)
		for index, at := range t.positions {
			positions[datagroup.Partition{Topic: t.topic.ID, Index: int32(index)}] = at
		}
	}

	v.describeSettings(ctx)
	forEach(topics, func(t *TopicReport) { v.begin(ctx, t, false) })
	if i := slices.IndexFunc(topics, func(t *TopicReport) bool { return t.Reason != "" }); i >= 0 {
		topics[i].objectf("failed to copy its settings: %s", topics[i].Reason)
		return nil
	}

	if err := v.importAccess(ctx, access); err != nil {
		return err
	}

	tenant := v.spec.Tenant
	if err := v.s.copyOffsets(ctx, tenant, groups, positions, false); err != nil {
		v.Obstacles = append(v.Obstacles, fmt.Sprintf("failed to store the offsets of %v", err))
		return nil
	}
	if err := v.client.SetMigrationState(ids, kernel.MigrationFinished, ""); err != nil {
		return err
	}
	for _, t := range topics {
		t.State = Finished
	}

	// The shovel may have stored older offsets just before the topics were opened.
	return errors.Join(v.s.copyOffsets(ctx, tenant, groups, positions, true), v.s.cfg.Shovels.EndMigration(ctx, tenant))
}

// Abort stops the copies of topics and opens them for writers. It deletes nothing, and does not need Kafka.
// The report has only the names and states. Errors: CodeAccessRefused, and CodePrecondition if a named topic
// is not being migrated.
func (s *Service) Abort(ctx context.Context, req *Request) (*Report, error) {
	client, err := s.cfg.Shovels.Client(&shovel.Spec{Tenant: req.Tenant, User: req.User})
	if err != nil {
		return nil, err
	}

	var ids []kernel.TopicID
	report := &Report{Topics: []*TopicReport{}}
	for _, t := range s.migrated(req.Tenant) {
		name, _ := kafkaname.FromTopic(t.Name)
		named := slices.Contains(req.Topics, name) && t.Migration.State != kernel.MigrationFinished
		if named || (len(req.Topics) == 0 && t.Migrating()) {
			ids = append(ids, t.ID)
			report.Topics = append(report.Topics, &TopicReport{Name: name, State: Aborted, Ends: []int64{}})
		}
	}
	for _, name := range req.Topics {
		if !slices.ContainsFunc(report.Topics, func(t *TopicReport) bool { return t.Name == name }) {
			return nil, kernel.NewError(kernel.CodePrecondition, "topic '%s' is not being migrated", name)
		}
	}

	if err := client.SetMigrationState(ids, kernel.MigrationAborted, ""); err != nil {
		return nil, err
	}
	return report, s.cfg.Shovels.EndMigration(ctx, req.Tenant)
}
