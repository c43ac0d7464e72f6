package http

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestImportedBindingsShareCommitsOnlyWithinATenant(t *testing.T) {
	const keys = 40 // several batches
	tenants := []string{harness.Name("a"), harness.Name("b")}
	var vhosts, queues, bindings []map[string]any
	for _, tenant := range tenants {
		vhosts = append(vhosts, map[string]any{"name": tenant})
		queues = append(queues, map[string]any{"vhost": tenant, "name": "jobs", "durable": true})
		for i := range 2 * keys { // each binding is listed twice
			bindings = append(bindings, map[string]any{
				"vhost":            tenant,
				"source":           "amq.direct",
				"destination":      "jobs",
				"destination_type": "queue",
				"routing_key":      fmt.Sprint(tenant, "-key-", i/2),
			})
		}
	}

	for range 2 {
		shared.API().Must(t, "POST", "definitions", map[string]any{"vhosts": vhosts, "queues": queues, "bindings": bindings})
	}

	for _, tenant := range tenants {
		list := shared.API().Must(t, "GET", "exchanges/"+tenant+"/amq.direct/bindings/source", nil)
		if own, all := strings.Count(list, `"routing_key":"`+tenant), strings.Count(list, `"routing_key"`); own != keys || all != keys {
			t.Errorf("tenant %s: got %d bindings, of which %d are its own, want %d", tenant, all, own, keys)
		}
		shared.API().Must(t, "DELETE", "vhosts/"+tenant, nil)
	}
}

func TestBulkDeletionOfUsersSkipsMissingAndRepeatedNames(t *testing.T) {
	prefix := harness.Name("bulk")
	names := []string{prefix + "-missing", prefix + "-0"}
	var users []map[string]any
	for i := range 150 { // more than one commit takes
		names = append(names, fmt.Sprint(prefix, "-", i))
		users = append(users, map[string]any{"name": fmt.Sprint(prefix, "-", i), "password_hash": "", "tags": []string{}})
	}
	shared.API().Must(t, "POST", "definitions", map[string]any{"users": users})

	shared.API().Expect(t, http.StatusNoContent, "POST", "users/bulk-delete", map[string]any{"users": names})

	if got := strings.Count(shared.API().Must(t, "GET", "users", nil), prefix); got != 0 {
		t.Errorf("users left: got %d, want none", got)
	}
}
