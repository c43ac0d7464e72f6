package definitions

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// Comparison says how a cluster differs from a file, as the changes that remove the differences. It has no secrets.
type Comparison struct {
	Changes []Change `json:"changes"`
	// Problems are the invalid parts of the file. If there are any, nothing is applied.
	Problems []Problem `json:"problems"`
	// Warnings describe the parts of the file that have no effect. They do not count as differences.
	Warnings []Problem `json:"warnings"`
	// Unlisted are objects that only the cluster has, and that stay. They do not count as differences.
	Unlisted []Unlisted `json:"unlisted"`
	// Confirmation is set if a change has a risk. Applying the changes then needs this value.
	Confirmation string `json:"confirmation,omitempty"`
}

// Action is what a Change does.
type Action string

// The actions.
const (
	Create Action = "create"
	Update Action = "update"
	Delete Action = "delete"
)

// Change is the creation, update or deletion of one object.
type Change struct {
	Action      Action       `json:"action"` // create, update or delete.
	Kind        string       `json:"kind"`
	VHost       string       `json:"vhost,omitempty"`
	Name        string       `json:"name"`
	Differences []Difference `json:"differences,omitempty"` // Of an update.
	// Risk says how the change can discard messages, take rights away or lift a restriction.
	Risk string `json:"risk,omitempty"`
	// Impossible says why the change cannot be made in place. With any such change, nothing is applied.
	Impossible string `json:"impossible,omitempty"`

	Section string `json:"section,omitempty"` // Of the file that has the object.
	Index   int    `json:"index"`             // Of the object in that section.

	id         objectID
	have, want *object // have is nil for a creation, and want for a deletion
}

// Object names the object of the change.
func (c *Change) Object() string { return describeObject(c.Kind, c.VHost, c.Name) }

func describeObject(kind, vhost, name string) string {
	switch {
	case kind == quotasKind.name: // the name describes the scope
		return "quotas of " + name
	case vhost == "":
		return fmt.Sprintf("%s '%s'", kind, name)
	}
	return fmt.Sprintf("%s '%s' in vhost '%s'", kind, name, vhost)
}

// differs reports whether the change has a difference in a field, or in a key of that field.
func (c *Change) differs(field string) bool {
	return slices.ContainsFunc(c.Differences, func(d Difference) bool {
		return d.Field == field || strings.HasPrefix(d.Field, field+".")
	})
}

// Summary lists the differences of an update in one line.
func (c *Change) Summary() string {
	parts := make([]string, len(c.Differences))
	for i, d := range c.Differences {
		parts[i] = d.String()
	}
	return strings.Join(parts, "; ")
}

// Options configures Compare.
type Options struct {
	// Prune lists the kinds of object, from PruneKinds, that are deleted if the cluster has them and the file does not.
	Prune []string
	// Caller is the identity that asks for the comparison. Pruning spares its user, roles and rights.
	Caller kernel.Identity
	// Configured are the users and roles that the node's configuration names.
	Configured Configured
	// Connect opens a connection that skips permission checks.
	Connect func(vhost string) (*broker.Conn, error)
}

// Changes is a Comparison that can be applied.
type Changes struct {
	Comparison

	b       *Cluster
	options Options
	file    *document
	cluster *document       // has only the objects in tenants, and those that belong to no tenant
	tenants map[string]bool // that the file names
}

// Compare compares a file with the cluster, and changes nothing. A field that the file omits, an omitted owner and a
// secret that is REDACTED do not count as differences. Errors: CodeInvalid for an invalid Options.Prune.
func Compare(ctx context.Context, b *Cluster, f *File, options Options) (*Changes, error) {
	if err := checkPrune(options.Prune, f.tenant); err != nil {
		return nil, err
	}

	c := &Changes{b: b, options: options, file: newDocument()}
	c.file.strict = true
	c.file.readFile(f)
	for _, g := range f.Globals {
		if !slices.Contains(identityParameters, g.Name) {
			c.file.report(true, Problem{Kind: "global parameter", Name: clip(g.Name), Reason: errUnsupported.Error()})
		}
	}

	c.readCluster()
	c.findChanges()
	c.comparePasswords(ctx)
	c.Changes = slices.DeleteFunc(c.Changes, func(change Change) bool {
		return change.Action == Update && len(change.Differences) == 0
	})
	c.findUnlisted(ctx, f)
	c.sortChanges()

	c.check(ctx)
	c.assessRisks()
	c.Problems = append([]Problem{}, c.file.problems...)
	c.Warnings = append([]Problem{}, c.file.warnings...)
	c.Changes = append([]Change{}, c.Changes...)
	c.Unlisted = append([]Unlisted{}, c.Unlisted...)
	return c, ctx.Err()
}

// readCluster fills c.cluster from an export of the tenants that the file names. It reads only the sections that
// c.file.keeps selects.
func (c *Changes) readCluster() {
	c.tenants = map[string]bool{}
	for _, o := range c.file.objects {
		if o.kind == vhostKind {
			c.tenants[o.name] = true
		} else if o.vhost != "" {
			c.tenants[o.vhost] = true
		}
	}

	e := newExporter(c.b, slices.Collect(maps.Keys(c.tenants)))
	e.complete = true
	exported := map[string]Section{}
	for _, section := range append(e.accessSections(), e.tenantSections()...) {
		exported[section.Name] = section
	}

	c.cluster = newDocument()
	for _, reader := range sectionReaders {
		isOutOfScope := c.file.tenant != "" && slices.Contains(brokerSections, reader.section)
		if isOutOfScope || !c.file.keeps(reader.section) {
			continue
		}
		exported[reader.section].Each(func(v any) { reader.read(c.cluster, 0, json.RawMessage(jsonText(v))) })
	}
}

// findChanges lists a creation or an update for each object of the file that differs. For users, it also lists updates
// without differences, because comparePasswords may still find that the password differs.
func (c *Changes) findChanges() {
	for _, want := range c.file.objects {
		change := Change{
			Action:  Create,
			Kind:    want.kind.name,
			VHost:   want.vhost,
			Name:    want.name,
			Section: want.section,
			Index:   want.index,
			id:      want.objectID,
			have:    c.cluster.byID[want.objectID],
			want:    want,
		}

		if change.have != nil {
			c.reconcile(change.have, want)
			change.Action = Update
			change.Differences = differences(change.have.state, want.state)
		}

		rules, hasRules := want.state["rules"]
		isEmptyCreation := change.Action == Create && hasRules && isZero(rules) // an export omits empty rules
		isUnchanged := change.Action == Update && len(change.Differences) == 0 && want.kind != userKind
		if !isEmptyCreation && !isUnchanged {
			c.Changes = append(c.Changes, change)
		}
	}
}

// sortChanges puts deletions last, and otherwise sorts by kind, tenant and name.
func (c *Changes) sortChanges() {
	rank := func(change *Change) int {
		if change.Action == Delete {
			return 2*len(kinds) - slices.Index(kinds, change.id.kind)
		}
		return slices.Index(kinds, change.id.kind)
	}
	slices.SortStableFunc(c.Changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(rank(&a), rank(&b)), cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Name, b.Name))
	})
}

// check finds what would make Apply fail halfway: the changes that cannot be made in place, and invalid objects.
func (c *Changes) check(ctx context.Context) {
	conns := importConns{by: &Importer{Connect: c.options.Connect}, open: map[string]*broker.Conn{}}
	defer conns.close()

	final := draft{}
	var deletedShovels []objectKey
	for i := range c.Changes {
		change := &c.Changes[i]
		switch change.Action {
		case Create:
			change.Impossible = c.obstacleToCreation(change.want)
		case Update:
			change.Impossible = c.obstacleToUpdate(ctx, &conns, change)
		case Delete:
			if change.id.kind == shovelKind {
				deletedShovels = append(deletedShovels, objectKey{change.VHost, change.Name})
			}
		}
		if change.Action != Delete && change.Impossible == "" {
			final.add(change.id.kind, change.definition())
		}
	}

	plan, err := final.plan(c.b)
	if err != nil {
		c.file.report(true, Problem{Kind: "file", Reason: err.Error()})
		return
	}
	plan.checkClientIDs(deletedShovels...)
	for _, problem := range plan.problems {
		c.file.report(true, problem)
	}
	for _, warning := range plan.warnings {
		c.file.report(false, warning)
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
func (c *Changes) obstacleToUpdate(ctx context.Context, conns *importConns, change *Change) string {
	switch change.id.kind {
	case queueKind:
		for _, d := range change.Differences {
			if d.IsOfOwner() {
				return "the owner of a queue cannot change; leave the owner out of the file"
			}
			if d.Field != "paused" {
				return d.Field + " of a queue cannot change; use a policy or another name, or delete the queue first"
			}
		}
		if change.have.state["type"] == kernel.Stream.String() {
			return errPausedStream.Error()
		}
	case exchangeKind:
		return change.Differences[0].Field + " of an exchange cannot change; use another name, or delete the exchange first"
	case routeKind:
		if change.differs("topic") {
			return "the topic of a route cannot change; use another name, or delete the route first"
		}
	case shovelKind:
		old, exists := c.b.Shovels.Get(change.VHost, change.Name)
		value, _ := change.want.given["value"].(json.RawMessage)
		next, err := ParseShovel(change.VHost, change.Name, value) // a Plan reports the error
		if exists && err == nil && losesSecret(&next, old) {
			return lostSecret
		}
	case topicKind:
		conn, err := conns.get(change.VHost)
		if err == nil {
			err = checkTopicUpdate(ctx, conn, change)
		}
		if err != nil {
			return err.Error()
		}
	}
	return ""
}

func checkTopicUpdate(ctx context.Context, conn *broker.Conn, change *Change) error {
	if count, grows := change.want.state["partitions"].(Int); grows && change.differs("partitions") {
		// A queue that the same change declares as a topic would fail the dry run.
		isValid := count > change.have.state["partitions"].(Int) && count <= topology.MaxPartitions
		if !isValid || !change.differs(declaredField) {
			if err := conn.AddPartitions(change.Name, count.Int32(), true); err != nil {
				return err
			}
		}
	}
	return conn.AlterConfig(ctx, topology.KindTopic, change.Name, kernel.ConfigUpdate{
		Changes:      change.topicSettings(),
		ValidateOnly: true,
	})
}

// Refusal returns why the changes cannot be applied, or nil.
func (c *Comparison) Refusal() error {
	problems := slices.Clone(c.Problems)
	for _, change := range c.Changes {
		if change.Impossible != "" {
			problems = append(problems, Problem{change.Kind, change.VHost, change.Name, change.Impossible})
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return describeProblems(problems)
}

// confirmation returns a checksum of the changes that have a risk, or "" if there are none. A user passes the checksum
// back to confirm exactly the changes that were shown. If the cluster changes meanwhile and needs other risky changes,
// the checksum no longer matches.
func (c *Comparison) confirmation() string {
	var risky []string
	for _, change := range c.Changes {
		if change.Risk != "" {
			risky = append(risky, fmt.Sprintf("%s %s %s", change.Action, change.Object(), change.Summary()))
		}
	}
	if len(risky) == 0 {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(jsonText(risky))))
}
