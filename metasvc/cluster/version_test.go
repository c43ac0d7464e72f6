package cluster

import (
	"errors"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

func TestCheckVersions(t *testing.T) {
	node := func(id string, oldest, latest, current uint32) Identity {
		return Identity{Node: id, Cluster: "c", Versions: transport.Versions{Min: oldest, Max: latest, Current: current}}
	}
	for name, tt := range map[string]struct {
		self, peer Identity
		want       transport.Code
	}{
		"upgraded peer":                {node("1", 1, 1, 1), node("2", 1, 2, 1), 0},
		"peer that missed a finalize":  {node("1", 2, 3, 2), node("2", 1, 2, 1), 0},
		"peer rolled back too late":    {node("1", 1, 2, 2), node("2", 1, 1, 1), transport.CodeVersion},
		"new peer skips a version":     {node("1", 1, 2, 1), node("2", 2, 3, 0), transport.CodeVersion},
		"this node must not stop peer": {node("1", 1, 1, 1), node("2", 1, 2, 2), transport.CodeOther},
		"neither has joined":           {node("1", 1, 1, 0), node("2", 2, 3, 0), 0},
	} {
		var got transport.Code
		if r, ok := errors.AsType[*Refusal](checkVersions(tt.self, tt.peer)); ok {
			got = r.Code
		}
		if got != tt.want {
			t.Errorf("%s: refusal code = %d, want %d", name, got, tt.want)
		}
	}
}

func TestPeerOutsideTheClusterVersionIsRefused(t *testing.T) {
	first, err := start(t, newDir("1"), "")
	if err != nil {
		t.Fatal(err)
	}
	second, err := start(t, newDir("2"), "", first.address())
	if err != nil {
		t.Fatal(err)
	}

	wantRefused := func(what string, err error) {
		t.Helper()
		if !Final(err) || !strings.Contains(err.Error(),
			"install a release that supports cluster version 90, such as Trivium 9.0.0") {
			t.Errorf("%s: got %v, want a final refusal that says what to install", what, err)
		}
	}

	first.node.updateSelf(func(id *Identity) { id.Versions = transport.Versions{Min: 1, Max: 90, Current: 90, Release: "9.0.0"} })
	wantRefused("running member", <-second.refused)
	second.stop()
	_, err = start(t, second.dir, "", first.address())
	wantRefused("restarted member", err)

	_, err = start(t, newDir("3"), "", first.address())
	wantRefused("new node", err)
	if err := first.node.Refused(); err != nil {
		t.Errorf("the node that supports the version was refused: %v", err)
	}
}
