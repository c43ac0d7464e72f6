package definitions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// tryApply applies a file with every kind pruned, and reports whether the command line would exit with 0.
func (n node) tryApply(file any) bool {
	query := "?" + strings.TrimPrefix(pruneAll, "--")
	shown := n.post("definitions-diff"+query, file)
	for _, change := range shown.Changes {
		if change.Impossible != "" {
			return false
		}
	}

	applied := n.post("definitions-apply"+query+"&confirmation="+shown.Confirmation, file)
	return !slices.ContainsFunc(applied.Unlisted, func(u struct{ Command string }) bool { return u.Command != "" })
}

// settings returns what the listings of the HTTP API, which do not depend on exports, say about the objects of a file.
// It leaves out what a revert need not restore: secrets, pauses, partitions and statistics.
func (n node) settings(tenant string, file map[string][]object) map[string]string {
	paths := []string{
		"vhosts/@?columns=description,tags,default_queue_type",
		"vhost-limits/@",
		"vhosts/@/permissions",
		"vhosts/@/topic-permissions",
		"policies/@",
		"operator-policies/@",
		"routes/@?columns=name,template,qos,retain",
		"parameters/shovel/@?columns=name,value.src-queue",
	}
	for section, patterns := range map[string][]string{
		"users":  {"users/NAME?columns=tags,roles,limits", "rules/@/NAME"},
		"roles":  {"roles/NAME"},
		"topics": {"topics/@/NAME/config"},
		"queues": {"topics/@/NAME/config", "queues/@/NAME/bindings", "queues/@/NAME?columns=type,effective_policy_definition"},
	} {
		for _, o := range file[section] {
			for _, pattern := range patterns {
				paths = append(paths, strings.Replace(pattern, "NAME", o["name"].(string), 1))
			}
		}
	}

	found := map[string]string{}
	for _, path := range paths {
		status, body := n.API().Call(n.t, "GET", strings.Replace(path, "@", tenant, 1), nil)
		if status != http.StatusOK && !strings.HasPrefix(path, "rules/") { // a user may have no rules
			n.t.Fatalf("GET %s: got the status %d, want 200", path, status)
		}
		found[path] = body
	}
	return found
}

func expectSettings(t *testing.T, when string, got, want map[string]string) {
	t.Helper()
	for path := range want {
		if got[path] != want[path] {
			t.Errorf("%s %s:\ngot  %s\nwant %s", path, when, got[path], want[path])
		}
	}
}

// withTraffic adds the queue "live" to a file. Each variant binds it with another key, and exempts it from a low limit
// with another policy.
func withTraffic(file map[string][]object, v string, variant int) map[string][]object {
	file["queues"] = append(file["queues"], object{"vhost": v, "name": "live"})
	file["bindings"] = append(file["bindings"], object{
		"vhost":            v,
		"source":           "amq.fanout",
		"destination":      "live",
		"destination_type": "queue",
		"routing_key":      fmt.Sprint(variant),
	})
	for priority, limit := range []int{1, 1 << 30} {
		file["policies"] = append(file["policies"], object{
			"vhost":      v,
			"name":       fmt.Sprint("live", variant+priority),
			"pattern":    "^live$",
			"priority":   priority + 2*variant,
			"definition": object{"max-length": limit},
		})
	}
	return file
}

// duringTraffic publishes to the queue "live" while change runs, and checks that the queue has every confirmed message.
func (n node) duringTraffic(tenant string, change func()) {
	ch, confirmed := n.channel(tenant), 0
	ctx, stop := context.WithCancel(n.t.Context())
	defer stop()

	var publisher errgroup.Group
	publisher.Go(func() error {
		for ; ctx.Err() == nil; confirmed++ {
			confirm, err := ch.PublishWithDeferredConfirm("amq.fanout", "", false, false, amqp.Publishing{})
			if err != nil || !confirm.Wait() {
				return cmp.Or(err, errors.New("a publish was refused"))
			}
		}
		return nil
	})
	change()
	stop()

	harness.Must(n.t, publisher.Wait())
	wait.Equal(n.t, "the messages in the queue", confirmed, func() int { return length(n.t, ch, "live") })
}

func TestRevertRestoresTheSettingsAndAnExportCopiesThem(t *testing.T) {
	slow.Skip(t)
	first, second, histories := start(t).Broker, harness.Start(t), 0

	seeds.Each(t, 16, func(t *testing.T, random *rand.Rand) {
		n, rebuilt := node{first, t}, node{second, t}
		histories++
		v := fmt.Sprint("tenant", histories)
		g := &generator{Rand: random, tenant: v, previous: map[string]object{}}
		a, b := withTraffic(g.next(0), v, 0), withTraffic(g.next(0), v, 1)
		if !n.tryApply(a) {
			t.Fatalf("applying %v to a new tenant: got a failure, want none", a)
		}
		want := n.settings(v, a)

		n.duringTraffic(v, func() {
			t.Logf("the edit was applied: %t", n.tryApply(b))
			if n.tryApply(a) {
				expectSettings(t, "after the revert", n.settings(v, a), want)
			} else {
				t.Log("the revert was refused")
			}
		})

		rebuilt.run(0, "apply --yes", n.export())
		live := map[string][]object{"queues": a["queues"], "topics": a["topics"]} // these are never pruned
		expectSettings(t, "on a new node", rebuilt.settings(v, live), n.settings(v, live))
		n.run(0, "diff "+pruneAll, rebuilt.export())
	})
}

func TestEveryChangeByHandShowsInDiff(t *testing.T) {
	slow.Skip(t)
	n := start(t)
	const file = shop + `
vhosts: [{name: /}]
roles: [{name: oncall}]
policies: [{vhost: /, name: p, pattern: a, definition: {max-length: 5}}]`
	n.run(0, "apply", file)

	for _, c := range []struct{ path, body, want string }{
		{"vhosts/%2F", `{"description": "a", "tags": "b"}`, "tags"},
		{"vhosts/%2F", `{"default_queue_type": "quorum"}`, "default_queue_type"},
		{"vhost-limits/%2F/max-queues", `{"value": 50}`, "max-queues"},
		{"user-limits/app/max-channels", `{"value": 50}`, "max-channels"},
		{"users/app", `{"keep_password": true, "tags": "monitoring"}`, "tags"},
		{"users/app", `{"keep_password": true, "tags": "", "roles": ["oncall"]}`, "roles"},
		{"roles/oncall", `{"tags": ["administrator"]}`, "tags"},
		{"roles/oncall", `{"permissions": [{"vhost": "/", "read": "a"}]}`, "permissions"},
		{"policies/%2F/p", `{"pattern": "a", "definition": {"max-length": 5}, "priority": 2}`, "priority"},
		{"topics/%2F/telemetry/config", `{"config": {"cleanup.policy": "compact,delete"}}`, "cleanup.policy"},
		{"topics/%2F/telemetry/config", `{"config": {"retention.bytes": 9000}}`, "retention_bytes"},
		{"topics/%2F/telemetry/config", `{"config": {"placement": "spread"}}`, "placement"},
		{"topics/%2F/orders/config", `{"config": {"retention.ms": 9000}}`, "retention.ms"},
		{"topics/%2F/orders/config", `{"config": {"message.timestamp.type": "LogAppendTime"}}`, "timestamp"},
	} {
		n.API().Must(t, "PUT", c.path, c.body)

		n.run(1, "diff", file, c.want)
		n.run(0, "apply --yes", file)
	}
	n.run(0, "diff", file)
}
