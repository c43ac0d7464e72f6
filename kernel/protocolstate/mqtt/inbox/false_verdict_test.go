package inbox_test

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/metasvc"
)

// A proxy in front of the leader stops, and the others take the leader for crashed. The leader is too busy to notice that
// its connections have ended, so it keeps its lease. It must not confirm a message for a subscription that the next
// leader has acknowledged.
func TestLeaderThatIsTakenForCrashedConfirmsNothingForANewSubscription(t *testing.T) {
	slow.Skip(t)
	var proxies proxies
	brokers := proxies.openCluster(t)
	f := &fixture{t: t, tenant: kernel.DefaultTenant, outcomes: brokertest.NewOutcomes()}
	f.use(brokers[0], brokers...)
	old := f.leader
	_, oldID := old.Store().Raft().Leader()
	isOld := func(b *broker.Broker) bool { return b.Node.ID() == oldID }
	others := slices.DeleteFunc(slices.Clone(brokers), isOld)

	// A new leader of the catalog would wait for the old leases by itself, and so hide the fault.
	catalog := others[0].Node
	wait.NoError(t, "another node leads the catalog", func() error {
		return catalog.Cluster.Move(t.Context(), metasvc.CatalogGroup, catalog.Identity.Node)
	})

	// The superset covers the later filter already, so the subscription needs no change of the catalog.
	f.attach("zero").subscribe(subscription("cmd", 0)).detach()

	proxies.silence(proxies.addresses[slices.IndexFunc(brokers, isOld)])
	defer proxies.silence("")
	var verdicts sync.WaitGroup
	defer verdicts.Wait()
	for _, b := range others {
		replica, _ := b.Node.Replica(f.location.Group)
		verdicts.Go(func() { replica.Raft().ReplaceCrashed(t.Context(), oldID, old.Term()) })
	}
	wait.For(t, "the group has a new leader", func() bool {
		return slices.ContainsFunc(others, func(b *broker.Broker) (leads bool) {
			f.x, leads = b.Inboxes.Leading(f.location)
			return leads
		})
	})
	f.attach("device").subscribe(subscription("cmd", 1))

	command := message("cmd", "reboot")
	command.Targets = &datagroup.Targets{Partitions: []datagroup.Partition{{Topic: f.topic}}}
	err := old.Append(&command, f.outcomes, 1)
	if err == nil {
		err = f.outcomes.Wait(t, 1).Err
	}

	if err == nil {
		t.Error("the former leader confirmed a message that the new leader does not have")
	}
}

// proxies forwards the connections between the nodes of a cluster.
type proxies struct {
	addresses []string               // at which the nodes reach each other
	silenced  atomic.Pointer[string] // one of them, or ""
}

// silence drops all that the node with an address sends or is sent, and closes nothing. "" ends that.
func (p *proxies) silence(address string) { p.silenced.Store(&address) }

// openCluster opens three nodes that reach each other only through p, and waits until all vote in all groups.
func (p *proxies) openCluster(t *testing.T) (brokers []*broker.Broker) {
	p.silence("")
	var join []string
	for i := range 3 {
		address := ports.Address(t)
		front := p.listen(t, address)
		brokers = append(brokers, brokertest.Open(t, t.TempDir(), func(cfg *broker.Config) {
			cfg.NodeID = fmt.Sprint(i + 1)
			cfg.Logger = zerolog.Nop()
			cfg.Cluster = node.Cluster{Listen: address, Advertise: front, Join: join, Heartbeat: 3 * time.Second, DataGroups: 1}
		}))
		p.addresses = append(p.addresses, front)
		join = p.addresses[:1]
	}

	wait.For(t, "all nodes vote in all groups", func() bool {
		return !slices.ContainsFunc(brokers, func(b *broker.Broker) bool {
			replicas := b.Node.Replicas()
			return len(b.Node.Catalog.Raft().Voters()) < 3 || len(replicas) == 0 || len(replicas[0].Store.Raft().Voters()) < 3
		})
	})
	return brokers
}

// listen returns an address from which p forwards to target.
func (p *proxies) listen(t *testing.T, target string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	brokertest.Must(t, err)
	t.Cleanup(func() { l.Close() })

	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			to, err := net.Dial("tcp", target)
			if err != nil {
				from.Close()
				continue
			}

			link := &proxiedLink{proxies: p}
			go link.forward(from, to)
			go link.forward(to, from)
		}
	}()
	return l.Addr().String()
}

// proxiedLink is one forwarded connection.
type proxiedLink struct {
	proxies *proxies

	mu     sync.Mutex
	hellos []byte // the first bytes of both directions, which have the addresses of the two nodes
}

func (l *proxiedLink) forward(from, to net.Conn) {
	defer from.Close()
	defer to.Close()

	buf := make([]byte, 32<<10)
	for first := true; ; first = false {
		n, err := from.Read(buf)
		if err != nil {
			return
		}

		l.mu.Lock()
		if first {
			l.hellos = append(l.hellos, buf[:n]...)
		}
		silenced := *l.proxies.silenced.Load()
		out := io.Writer(to)
		if silenced != "" && bytes.Contains(l.hellos, []byte(silenced)) {
			out = io.Discard
		}
		l.mu.Unlock()

		if _, err := out.Write(buf[:n]); err != nil {
			return
		}
	}
}
