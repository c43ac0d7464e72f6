package definitions

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/match"
	"github.com/trivium-mq/trivium/protocols/admin/preview"
)

// objectChange is a change together with the objects that it compares.
type objectChange struct {
	api.DefinitionsChange
	id         objectID
	have, want *object // have is nil for a creation, and want for a deletion
}

// differs reports whether the change has a difference in a field, or in a key of that field.
func (c *objectChange) differs(field string) bool {
	return slices.ContainsFunc(c.Differences, func(d api.DefinitionsDifference) bool { return rootField(d) == field })
}

// Options configures Compare.
type Options struct {
	// Prune lists the kinds of object, from PruneKinds, that are deleted if the cluster has them and the file does not.
	Prune []string
	// Caller is the identity that asks for the comparison. Pruning spares its user, roles and rights.
	Caller kernel.Identity
	// Configured are the users and roles that the node's configuration names.
	Configured Configured
	// KeepOmitted compares only the fields that the file gives. The result is not checked, and must not be applied.
	KeepOmitted bool
	// Stored lists the objects outside the catalog that rules can match.
	Stored match.Stored
}

// Changes is a DefinitionsComparison that can be applied.
type Changes struct {
	api.DefinitionsComparison
	list []objectChange // Compare copies the changes to the field Changes

	b       *Cluster
	options Options
	file    *document
	cluster *document               // has only the objects in tenants, and those that belong to no tenant
	tenants map[string]bool         // that the file names
	logs    map[objectID]*logChange // by the topic or queue that has the settings

	plan        *Plan           // of the creations and updates
	access      []*accessCommit // the commit of the roles and existing users, and then the batches of new users
	replacement *replacement
}

// Compare compares a file with the cluster, and changes nothing. A field that a listed object omits means its
// default, with the exceptions in Changes.compareObject. Errors: CodeInvalid for an invalid Options.Prune.
func Compare(ctx context.Context, b *Cluster, f *File, options Options) (*Changes, error) {
	if err := checkPrune(options.Prune, f.tenant.Name); err != nil {
		return nil, err
	}

	c := &Changes{b: b, options: options, file: newDocument()}
	c.file.strict = true
	c.file.readFile(f)
	c.readCluster()
	if f.isRabbitMQExport() {
		c.skipBindingsWithoutQueue()
	}
	c.findChanges(ctx)
	c.findUnlisted(f)
	c.sortChanges()
	if !options.KeepOmitted {
		c.plan = c.check(f)
		c.preview(ctx)
		c.warnOfUnlistedTransfers()
	}

	c.Changes = make([]api.DefinitionsChange, len(c.list))
	for i := range c.list {
		c.Changes[i] = c.list[i].DefinitionsChange
	}
	c.Confirmation = c.confirmation()
	c.Problems = append([]api.ImportProblem{}, c.file.problems...)
	c.Warnings = append([]api.ImportProblem{}, c.file.warnings...)
	c.Unlisted = append([]api.UnlistedObject{}, c.Unlisted...)
	return c, ctx.Err()
}

// readCluster fills c.cluster from an export of the tenants that the file names. It reads only the sections that
// c.file.keeps selects.
func (c *Changes) readCluster() {
	c.tenants = map[string]bool{}
	if c.file.tenant != "" {
		c.tenants[c.file.tenant] = true
	}
	for _, o := range c.file.objects {
		if o.kind == vhostKind {
			c.tenants[o.name] = true
		} else if o.vhost != "" {
			c.tenants[o.vhost] = true
		}
	}

	e := newExporter(c.b, slices.Collect(maps.Keys(c.tenants)))
	e.complete = true
	c.cluster = newDocument()
	for _, section := range append(e.accessSections(), e.tenantSections()...) {
		isOutOfScope := c.file.tenant != "" && slices.Contains(brokerSections, section.Name)
		if !isOutOfScope && c.file.keeps(section.Name) {
			section.Each(func(v any) { c.cluster.read(&object{section: section.Name, value: pointerTo(v)}) })
		}
	}
}

// listOmittedQuotas adds empty quotas to the file for each listed user or tenant that has quotas only in the cluster.
func (c *Changes) listOmittedQuotas() {
	for _, o := range c.cluster.objects {
		if q, ok := o.value.(*Quotas); ok {
			holder := cmp.Or(c.file.byID[objectID{userKind, "", q.User}], c.file.byID[objectID{vhostKind, "", q.VHost}])
			if holder != nil {
				c.file.addQuotas(&object{section: holder.section, index: holder.index}, q.QuotaScope, nil)
			}
		}
	}
}

// findChanges lists a creation or an update for each object of the file that differs.
func (c *Changes) findChanges(ctx context.Context) {
	c.listOmittedQuotas()
	c.logs = map[objectID]*logChange{}
	for _, want := range c.file.objects {
		change := newChange(api.ActionCreate, want)
		change.Section, change.Index = want.section, want.index
		change.have, change.want = c.cluster.byID[want.objectID], want
		if change.have != nil {
			change.Action = api.ActionUpdate
			change.Differences = c.compareObject(change.have, want)
		}
		if want.kind == topicKind || want.kind == queueKind {
			c.compareLog(&change)
		}
		if change.have != nil || !isEmpty(want) {
			c.list = append(c.list, change)
		}
	}

	c.comparePasswords(ctx)
	c.list = slices.DeleteFunc(c.list, func(change objectChange) bool {
		return change.Action == api.ActionUpdate && len(change.Differences) == 0
	})
}

func newChange(action api.ChangeAction, o *object) objectChange {
	described := api.DefinitionsChange{Action: action, Kind: o.kind.name, VHost: o.vhost, Name: o.name}
	return objectChange{DefinitionsChange: described, id: o.objectID, have: o}
}

// isEmpty reports whether an object is equal to its absence, so that no export has it.
func isEmpty(o *object) bool {
	switch v := o.value.(type) {
	case *MQTTPermission, *UserACLs:
		return field(v, "rules").Len() == 0 && !o.omits("rules")
	case *Quotas:
		return len(v.Limits) == 0
	case *groupConfig:
		return len(v.Config) == 0
	}
	return false
}

// sortChanges puts deletions last, and otherwise sorts by kind, tenant and name.
func (c *Changes) sortChanges() {
	rank := func(change *objectChange) int {
		if change.Action == api.ActionDelete {
			return 2*len(kinds) - slices.Index(kinds, change.id.kind)
		}
		return slices.Index(kinds, change.id.kind)
	}
	slices.SortStableFunc(c.list, func(a, b objectChange) int {
		return cmp.Or(cmp.Compare(rank(&a), rank(&b)), cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Name, b.Name))
	})
}

// check finds what would make Apply fail halfway: the changes that cannot be made in place, and invalid objects.
// It returns the plan of the other creations and updates.
func (c *Changes) check(f *File) *Plan {
	trial := preview.New(c.b.Broker, c.b.Shovels)
	trial.Stored = c.options.Stored

	final := draft{File: File{Globals: f.Globals, tenant: f.tenant}, fromRabbitMQ: f.isRabbitMQExport()}
	for i := range c.list {
		change := &c.list[i]
		switch change.Action {
		case api.ActionCreate:
			change.Impossible = c.obstacleToCreation(change.want)
		case api.ActionUpdate:
			change.Impossible = c.obstacleToUpdate(change)
		}

		c.tryLog(trial, change)
		if change.Impossible == "" {
			final.addChange(change)
		}
	}

	plan := newPlan(c.b, trial, &final, true)
	for i := range c.list { // again, as in Apply, because a declaration can extend a retention
		c.tryLog(trial, &c.list[i])
	}
	for _, problem := range plan.problems {
		c.file.report(true, problem)
	}
	for _, warning := range plan.warnings {
		c.file.report(false, warning)
	}
	return plan
}

// tryLog changes the settings of an existing log in the copy.
func (c *Changes) tryLog(trial *preview.Preview, change *objectChange) {
	if l := c.logs[change.id]; l != nil && l.stored != nil {
		if err := trial.AsOperator(change.VHost, l.write); err != nil {
			change.Impossible = cmp.Or(change.Impossible, err.Error())
		}
	}
}

// obstacleToCreation returns why an object cannot be created although the export lacks it, or "".
func (c *Changes) obstacleToCreation(o *object) string {
	switch o.kind {
	case queueKind:
		if q, ok := c.b.Status.Queue(o.vhost, o.name); ok && q.Queue() != nil {
			return "a client has declared an exclusive queue of that name"
		}
	case topicKind:
		if _, ok := c.b.Status.Topic(o.vhost, kernel.Plain, o.name); ok {
			return "a temporary queue or a migration has that name"
		}
	case shovelKind:
		if _, ok := c.b.Shovels.Get(o.vhost, o.name); ok {
			return "a move or a migration has that name"
		}
	}
	return ""
}

// obstacleToUpdate returns why an update cannot be made in place, or "".
func (c *Changes) obstacleToUpdate(change *objectChange) string {
	switch v := change.want.value.(type) {
	case *queueEntry:
		for _, d := range change.Differences {
			switch {
			case IsOfOwner(d):
				return "the owner of a queue cannot change; leave the owner out of the file"
			case d.Field == "paused" && v.Type == kernel.Stream.String():
				return errPausedStream.Error()
			case d.Field != "paused" && rootField(d) != "topic_config":
				return d.Field + " of a queue cannot change; " + change.remedy(d, "use a policy or another name")
			}
		}
	case *exchangeEntry:
		d := change.Differences[0]
		return d.Field + " of an exchange cannot change; " + change.remedy(d, "use another name")
	case *api.RouteDefinition:
		if change.differs("topic") {
			return "the topic of a route cannot change; use another name, or delete the route first"
		}
	case *parameterEntry:
		old, exists := c.b.Shovels.Get(change.VHost, change.Name)
		next, err := ParseShovel(change.VHost, change.Name, v.Value) // a Plan reports the error
		if exists && err == nil && losesSecret(&next, old) {
			return lostSecret
		}
	}
	return ""
}

// remedy says how to remove a difference in a field that cannot change. advice is for a field that the file gives.
func (c *objectChange) remedy(d api.DefinitionsDifference, advice string) string {
	if c.want.omits(rootField(d)) {
		advice = fmt.Sprintf("add `%s: %s`", rootField(d), clip(shown(field(c.have.value, rootField(d)))))
	}
	return fmt.Sprintf("%s, or delete the %s first", advice, c.Kind)
}

// confirmation returns a checksum of the changes that have a risk, or "" if there are none. A user passes the checksum
// back to confirm exactly the changes that were shown. If the cluster changes meanwhile and needs other risky changes,
// the checksum no longer matches.
func (c *Changes) confirmation() string {
	var risky []string
	for _, change := range c.list {
		if change.Risk != "" {
			risky = append(risky, fmt.Sprintf("%s %s %s", change.Action, change.Object(), change.Summary()))
		}
	}
	if len(risky) == 0 {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(jsonText(risky))))
}
