package cluster

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/rs/zerolog"

	slowtest "github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// openUnjoined opens a node that belongs to no cluster. seeds builds the seed list from
// the node's own address.
func openUnjoined(t *testing.T, id string, seeds func(own string) []string) *Manager {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n, err := Open(Config{Identity: newDir(id).identity, Listener: l, Seeds: seeds(l.Addr().String()), Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	return n
}

// TestFirstSeedBootstraps checks that only the first seed bootstraps a cluster, and only
// if no other seed already belongs to one.
func TestFirstSeedBootstraps(t *testing.T) {
	slowtest.Skip(t)
	const nobody = "127.0.0.1:1"
	third := openUnjoined(t, "6", func(own string) []string { return []string{nobody, own} })
	first := openUnjoined(t, "1", func(own string) []string { return []string{own, third.Self().Address, nobody} })
	second := openUnjoined(t, "2", func(own string) []string { return []string{first.Self().Address, own} })
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()

	if _, err := second.Join(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Join on the second seed: got %v, want DeadlineExceeded", err)
	}
	if _, err := first.Join(t.Context()); !errors.Is(err, ErrBootstrap) {
		t.Errorf("Join on the first seed: got %v, want the request to bootstrap", err)
	}

	// Unreachable seeds may belong to a cluster that is down.
	wiped := openUnjoined(t, "7", func(own string) []string { return []string{own, nobody, "127.0.0.1:2"} })
	ctx, cancel = context.WithTimeout(t.Context(), bootstrapAfter+time.Second)
	defer cancel()
	if _, err := wiped.Join(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Join on the first seed with the others down: got %v, want DeadlineExceeded", err)
	}

	alone := openUnjoined(t, "3", func(own string) []string { return []string{own} })
	if _, err := alone.Join(t.Context()); !errors.Is(err, ErrBootstrap) {
		t.Errorf("Join on the only seed: got %v, want the request to bootstrap", err)
	}

	member, err := start(t, newDir("4"), "")
	if err != nil {
		t.Fatal(err)
	}
	late := openUnjoined(t, "5", func(own string) []string { return []string{own, member.address()} })
	w, err := late.Join(t.Context())

	if err != nil || w.Cluster != "cluster" || late.Self().Cluster != "cluster" {
		t.Errorf("Join on the first seed = %+v, %v; want it to join the existing cluster", w, err)
	}
}

// TestNodeThatMetMemberNeverBootstraps checks that neither a first seed that was refused by a
// member, nor one whose fellow seed was, bootstraps after a restart while the member is down.
func TestNodeThatMetMemberNeverBootstraps(t *testing.T) {
	survivor, err := start(t, newDir("3"), "")
	if err != nil {
		t.Fatal(err)
	}

	open := func(d *dir, seeds func(own string) []string) *Manager {
		l := listen(t, "")
		n, err := Open(Config{
			Identity: d.identity,
			Listener: l,
			Seeds:    seeds(l.Addr().String()),
			FS:       d.disk,
			Logger:   zerolog.Nop(),
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Close() })
		return n
	}

	met := newDir("3") // the ID of a member, so the join is refused
	until(t, "the survivor is in its catalog", func() bool { return len(survivor.node.Members()) == 1 })
	n := open(met, func(own string) []string { return []string{own, survivor.address()} })
	if _, err := n.Join(t.Context()); !Final(err) {
		t.Fatalf("Join with the ID of a member: got %v, want a permanent refusal", err)
	}

	_ = n.Close()
	survivor.stop()

	empty := openUnjoined(t, "2", func(string) []string { return nil })
	restarted := open(met, func(own string) []string { return []string{own, empty.Self().Address} })
	fresh := openUnjoined(t, "1", func(own string) []string { return []string{own, restarted.Self().Address} })
	for name, n := range map[string]*Manager{"the restarted node": restarted, "a new first seed beside it": fresh} {
		ctx, cancel := context.WithTimeout(t.Context(), joinPause)
		if _, err := n.Join(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Join on %s: got %v, want it to wait", name, err)
		}
		cancel()
	}
}

// TestJoinWithUnreachableAddress checks that a node cannot join unless its advertised
// address is reachable.
func TestJoinWithUnreachableAddress(t *testing.T) {
	member, err := start(t, newDir("1"), "")
	if err != nil {
		t.Fatal(err)
	}

	until(t, "the first node leads the catalog", func() bool { leads, _ := member.catalog.Raft().Leader(); return leads })
	n := openUnjoined(t, "2", func(string) []string { return []string{member.address()} })
	n.updateSelf(func(i *Identity) { i.Address = "127.0.0.1:1" })
	_, _, err = n.askOne(t.Context(), member.address())
	if r, ok := errors.AsType[*Refusal](err); !ok || r.Code != transport.CodeUnreachable {
		t.Error(err)
	}
	if len(member.node.Members()) > 1 {
		t.Error("the unreachable node became a member")
	}
}

// TestSeedBootstrappedAnotherCluster checks that members still start and elect a leader
// after the first seed lost its disk and bootstrapped a new cluster. A member whose
// seeds all belong to another cluster fails to start.
func TestSeedBootstrappedAnotherCluster(t *testing.T) {
	list := startThreeNodes(t)
	first := list[0].address()
	for _, m := range list {
		m.stop()
	}
	replacement := newDir("1")
	replacement.identity.Cluster = "another"
	replacement.identity.Raft = "1"
	replacement.founder = true
	if _, err := start(t, replacement, first); err != nil {
		t.Fatal(err)
	}
	second, err := start(t, list[1].dir, list[1].address(), first, list[2].address())
	if err != nil {
		t.Fatal(err)
	}
	third, err := start(t, list[2].dir, list[2].address(), first, list[1].address())
	if err != nil {
		t.Fatal(err)
	}

	until(t, "a member of the original cluster leads", func() bool {
		two, _ := second.catalog.Raft().Leader()
		three, _ := third.catalog.Raft().Leader()
		return two || three
	})

	third.stop()
	_, err = start(t, list[2].dir, list[2].address(), first)
	refusedWith(t, err, transport.CodeCluster)
}
