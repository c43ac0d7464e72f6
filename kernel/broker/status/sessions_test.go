package status

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// A session beyond the point that another group has reached must wait for the next step, or the
// list would skip that group's sessions.
func TestMergeScansStopsAtTheSlowestGroup(t *testing.T) {
	response := func(next string, ids ...string) *sessionpb.ScanResponse {
		resp := &sessionpb.ScanResponse{Next: []byte(next)}
		for _, id := range ids {
			resp.ClientIds = append(resp.ClientIds, []byte(id))
		}
		return resp
	}

	groups := []kernel.Location{{Group: 1}, {Group: 2}, {Group: 3}, {Group: 4}}
	got, next := mergeScans("/", groups, []*sessionpb.ScanResponse{
		response("", "b", "z"), response("d"), nil, response("f", "a", "e"),
	})
	want := []Session{{Tenant: "/", ClientID: "a", Location: groups[3]}, {Tenant: "/", ClientID: "b", Location: groups[0]}}
	if !slices.Equal(got, want) || next != "d" {
		t.Errorf("merged scans: got %v and next %q, want %v and d", got, next, want)
	}
}
