package definitions

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A shovel or route is never pruned, because it can have a backlog, even one at another broker that nobody can count. So
// one that a file has renamed keeps running beside the new one, until the operator deletes it.

const (
	// subscribeWait limits the wait for new shovels to subscribe at other brokers.
	subscribeWait = 30 * time.Second
	subscribePoll = 20 * time.Millisecond
)

// unlistedTransfers returns the routes and shovels that only the cluster has, apart from migrations and moves.
func (c *Changes) unlistedTransfers() (list []*object) {
	for _, o := range c.cluster.objects {
		if (o.kind != routeKind && o.kind != shovelKind) || c.file.byID[o.objectID] != nil {
			continue
		}
		if spec, ok := c.b.Shovels.Get(o.vhost, o.name); o.kind == routeKind || (ok && whyNoDifference(spec) == "") {
			list = append(list, o)
		}
	}
	return list
}

// warnOfUnlistedTransfers warns of the unlisted routes and shovels that compete with listed ones, or get other rights.
func (c *Changes) warnOfUnlistedTransfers() {
	unlisted := c.unlistedTransfers()
	if len(unlisted) == 0 {
		return
	}

	listed := map[sourceID]*object{}
	for _, o := range c.file.objects {
		if source, ok := sourceOf(o); ok {
			listed[source] = o
		}
	}

	for _, o := range unlisted {
		remedy := "; to delete it, run `" + kernel.Command(o.vhost, []string{o.kind.name, "delete"}, o.name) + "`"
		if source, ok := sourceOf(o); ok && listed[source] != nil {
			c.file.report(false, o.problem(fmt.Sprintf(
				"it is not in the file, and has the same source as %s '%s', so the two copy or divide its messages%s",
				o.kind.name, listed[source].name, remedy)))
		}
		if user := o.text("user"); c.replacement != nil && c.replacement.affects(user) {
			c.file.report(false, o.problem(fmt.Sprintf(
				"it is not in the file, and the rights of its owner '%s' change, so it may stop or move other messages%s",
				user, remedy)))
		}
	}
}

// sourceID is equal for two routes, or two shovels, that read the same messages.
type sourceID struct {
	kind   *kind
	vhost  string // of a route
	source string
}

// sourceOf returns the source of a route or a valid shovel, and false for any other object.
func sourceOf(o *object) (sourceID, bool) {
	switch v := o.value.(type) {
	case *api.RouteDefinition:
		return sourceID{routeKind, o.vhost, v.Topic}, true
	case *parameterEntry:
		if spec, err := ParseShovel(v.VHost, v.Name, v.Value); err == nil {
			return sourceID{kind: shovelKind, source: spec.Source.Identity()}, true
		}
	}
	return sourceID{}, false
}

// awaitNewShovels waits until the new shovels that may replace an unlisted one have subscribed at their remote sources.
func (c *Changes) awaitNewShovels(ctx context.Context, w *writer) {
	hasUnlisted := map[string]bool{} // by tenant
	for _, o := range c.unlistedTransfers() {
		hasUnlisted[o.vhost] = hasUnlisted[o.vhost] || o.kind == shovelKind
	}

	var specs []*shovel.Spec
	for _, s := range c.plan.shovels {
		if spec, ok := c.b.Shovels.Get(s.vhost, s.object.Name); ok && hasUnlisted[s.vhost] && spec.Source.CollectsRemotely() {
			specs = append(specs, spec)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, subscribeWait)
	defer cancel()
	isStarting := func(s shovel.Status) bool { return s.State == shovel.Starting }
	for w.err == nil && slices.ContainsFunc(c.b.Shovels.States(ctx, specs), isStarting) {
		if !wakeup.Sleep(ctx, subscribePoll) {
			return
		}
	}
}
