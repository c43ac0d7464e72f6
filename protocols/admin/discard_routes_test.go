package admin

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// previewedElsewhere has the routes that can lose messages, but that need no api.DiscardPreview, each with the reason.
var previewedElsewhere = map[string]string{
	"POST /api/losses/accept":                            "GET /api/losses lists the messages",
	"POST /api/definitions-apply[/{vhost}]":              "POST /api/definitions-diff lists the risks",
	"DELETE /api/mqtt/links/{vhost}/{name}":              "it clears only the retained state, which GET /api/mqtt/links shows",
	"POST /api/queues/{vhost}/{name}/get":                "the request gives the number, and the response has the messages",
	"POST /api/cluster/data-groups/{group}/force-quorum": "only the lost nodes know the number; the request needs accept_loss",
}

// harmlessRoutes discard no stored message. An entry covers the routes that begin with it.
var harmlessRoutes = []string{
	// Logins, diagnosis and previews.
	"POST /api/session", "DELETE /api/session", "POST /sso/", "POST /api/diagnostics/", "PUT /api/log-level",
	"POST /api/packet-traces", "DELETE /api/packet-traces/", "POST /api/definitions-diff",

	// The cluster and its backups.
	"POST /api/backup", "POST /api/tiered-storage/relocate", "POST /api/cluster/finalize", "PUT /api/cluster-name",
	"DELETE /api/cluster/nodes/{node}/removal", "PUT /api/cluster/nodes/{node}/drain", "DELETE /api/cluster/nodes/{node}/drain",
	"PUT /api/cluster/data-groups/{group}/leader", "PUT /api/cluster/intended-size", "PUT /api/cluster/settings",
	"POST /api/cluster/isolate", "POST /api/cluster/rebalance", "PUT /api/cluster/rebalance/pause",
	"DELETE /api/cluster/rebalance/pause", "DELETE /api/cluster/splits", "POST /api/rebalance/queues",

	// Rights and quotas. A full quota refuses publishes.
	"PUT /api/users/", "PUT /api/roles/", "PATCH /api/roles/", "POST /api/roles/", "DELETE /api/roles/",
	"PUT /api/rules/", "POST /api/rules/", "DELETE /api/rules/", "PUT /api/permissions/", "DELETE /api/permissions/",
	"PUT /api/topic-permissions/", "DELETE /api/topic-permissions/", "DELETE /api/identities/{user}/revocation",
	"PUT /api/quotas", "PUT /api/vhost-limits/", "DELETE /api/vhost-limits/", "PUT /api/user-limits/", "DELETE /api/user-limits/",

	// Declarations, and changes of where later messages go.
	"PUT /api/vhosts/", "PUT /api/queues/", "PUT /api/exchanges/", "PUT /api/routes/", "PUT /api/parameters/",
	"PUT /api/topics/{vhost}/{name}/receive-mqtt", "POST /api/bindings/", "DELETE /api/bindings/",
	"DELETE /api/exchanges/{vhost}/{name}/log", "DELETE /api/parameters/{component}/",
	"PUT /api/global-parameters/", "DELETE /api/global-parameters/",

	// Messages that are added, moved or delayed. A closed connection returns those that it holds.
	"POST /api/publish/", "POST /api/exchanges/{vhost}/{name}/publish", "POST /api/logs/{vhost}/{name}/replay",
	"POST /api/queues/{vhost}/{name}/move", "POST /api/queues/{vhost}/{name}/redrive", "POST /api/queues/{vhost}/{name}/retry",
	"POST /api/queues/{vhost}/{name}/pause", "POST /api/queues/{vhost}/{name}/resume", "DELETE /api/connections/",
	"POST /api/shovels/vhost/{vhost}/{name}/st", "DELETE /api/shovels/vhost/{vhost}/{name}/restart",
	"PUT /api/kafka-migration/", "POST /api/kafka-migration/",
}

// TestEveryDiscardingRouteHasAPreview makes the author of a new route decide whether it can lose messages. The router
// refuses an operation with Discards that has no preview.
func TestEveryDiscardingRouteHasAPreview(t *testing.T) {
	NewServer(request.Config{})

	isUsed := map[string]bool{}
	for _, d := range api.Declarations() {
		_, hasLossGuard := d.Request.FieldByName("LossGuard")
		if d.IsRead() || d.Discards || hasLossGuard {
			continue
		}

		isUsed[d.Route] = true
		i := slices.IndexFunc(harmlessRoutes, func(prefix string) bool { return strings.HasPrefix(d.Route, prefix) })
		if i >= 0 {
			isUsed[harmlessRoutes[i]] = true
		} else if previewedElsewhere[d.Route] == "" {
			t.Errorf("%s has no preview: declare Discards and add it with rest.HandleDiscard, or list it as harmless", d.Route)
		}
	}

	for _, route := range slices.AppendSeq(slices.Clone(harmlessRoutes), maps.Keys(previewedElsewhere)) {
		if !isUsed[route] {
			t.Errorf("%s is listed, but no route without a preview matches it", route)
		}
	}
}
