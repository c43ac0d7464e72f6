package metasvc

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/raftgroup/raftsim"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// simulation runs three catalogs on simulated Raft, network and disks. It is
// deterministic for a given seed.
type simulation struct {
	rng   *rand.Rand
	net   *raftsim.SimNet
	nodes []*simNode
	asked []*clientRequest
	boots uint64
	last  bool
	err   error

	confirmed, unknown, refused int
}

type simNode struct {
	s     *simulation
	i     int
	disk  *vfstest.MemFS
	left  *vfstest.MemFS // disk contents after a power loss; nil before
	fault *vfstest.Fault
	c     *Catalog // nil while the node is down
	log   *raftsim.SimNode
}

// clientRequest is a client command and its outcome.
type clientRequest struct {
	node    *Catalog
	topic   kernel.Topic
	tracker *Tracker
	count   int64 // producer IDs to allocate; 0 creates the topic instead
	result  <-chan outcome
	got     *outcome
}

func (s *simulation) failf(format string, args ...any) {
	if s.err == nil {
		s.err = fmt.Errorf(format, args...)
	}
}

func (n *simNode) start() {
	s := n.s
	n.fault = vfstest.NewFault(n.disk)

	if !s.last && s.rng.Intn(2) == 0 {
		n.fault.Add(vfstest.Rule{
			After: s.rng.Intn(250),
			Err:   errors.New("power lost"),
			Before: func(vfstest.Op, string) {
				if n.left == nil {
					n.left = n.disk.CrashClone(s.rng)
				}
			},
		})
	}

	if err := n.open(); err != nil {
		if n.left == nil {
			s.failf("node %d: open: %v", n.i, err)
		}
		n.crash()
	}
}

func (n *simNode) open() error {
	log, err := wal.Open(n.fault, "wal", wal.Options{FileSize: 8 << 10, NoPrecreate: true, Rand: n.s.rng})
	if err != nil {
		return err
	}
	c, meta, err := load(Config{
		WAL:       log,
		FS:        n.fault,
		Dir:       "catalog",
		NodeID:    fmt.Sprint(n.i),
		Logger:    zerolog.Nop(),
		OnFailure: func(err error) { n.s.failf("node %d has failed: %v", n.i, err) },
	})

	if err != nil {
		return err
	}
	n.s.boots++
	c.boot = n.s.boots
	began, rate := n.s.net.Now(), 960+n.s.rng.Int63n(81)
	n.log, err = n.s.net.Start(n.i, raftsim.SimConfig{
		Log:         log.Group(CatalogGroup),
		Checkpoints: c.store,
		Machine:     machine{c},
		Restored:    meta,
		KeepBytes:   1,
		Watch:       c.watch,
		Mono:        func() int64 { return int64(n.s.net.Now()-began) * rate / 1000 },
	})

	if err != nil {
		return err
	}
	c.log, n.c = n.log, c
	return nil
}

func (n *simNode) crash() {
	n.s.net.Drop(n.i)
	if n.left == nil {
		n.left = n.disk.CrashClone(n.s.rng)
	}
	n.disk = n.left
	n.left = nil
	n.c = nil
	n.log = nil
}

// alive crashes the node after a power loss, may restart it, and reports whether it is
// running.
func (n *simNode) alive() bool {
	if n.left != nil {
		n.crash()
	}
	if n.c == nil && (n.s.last || n.s.rng.Intn(8) == 0) {
		n.start()
	}
	return n.c != nil && n.left == nil && n.log.Awake()
}

// ask submits a command that allocates producer IDs or creates a topic. Topic names
// collide on purpose.
func (n *simNode) ask() {
	s := n.s
	a := &clientRequest{node: n.c}
	var ops []catalog.Op
	if s.rng.Intn(4) == 0 {
		a.count = 1 + s.rng.Int63n(10)
		ops = []catalog.Op{catalog.TakeProducers{Count: a.count}}
	} else {
		a.topic = kernel.Topic{
			ID:         kernel.TopicID{0: byte(len(s.asked) >> 8), 1: byte(len(s.asked))},
			Tenant:     "/",
			Name:       fmt.Sprint("t", s.rng.Intn(40)),
			Partitions: 1,
		}
		ops = []catalog.Op{catalog.PutTopic{Topic: a.topic}, catalog.PutValue{Key: a.topic.ID.String(), Value: []byte{}}}
	}

	a.tracker = n.c.Track()
	var err error
	if _, a.result, err = n.c.begin(catalog.Command{Origin: a.tracker.ID, Ops: ops}); err != nil {
		s.failf("node %d: submit command: %v", n.i, err)
		return
	}
	s.asked = append(s.asked, a)
}

// answers collects results and checks each success against the state of the node that
// returned it.
func (s *simulation) answers() {
	for _, a := range s.asked {
		if a.got != nil {
			continue
		}
		select {
		case o := <-a.result:
			a.got = &o
			switch kernel.CodeOf(o.err) {
			case kernel.CodeUnknown:
				s.unknown++
			case kernel.CodeUnavailable:
				s.refused++
			}
			if o.err == nil {
				s.confirmed++
				s.check(a, a.node.State())
			}
		default:
		}
	}
}

// check verifies that a confirmed topic exists, that a rejected one does not, and that
// the command's other op and its tracker agree with the topic.
func (s *simulation) check(a *clientRequest, state *catalog.State) {
	if a.count > 0 || a.got == nil {
		return
	}
	_, there := state.TopicByID(a.topic.ID)
	if _, marked := state.Value(a.topic.ID.String()); marked != there {
		s.failf("topic %s (%x): exists = %v, but its command's value = %v", a.topic.Name, a.topic.ID[:2], there, marked)
	}
	_, local := a.node.State().TopicByID(a.topic.ID)
	if res, err := a.tracker.Result(); err == nil && (res != nil) != local {
		s.failf("topic %s (%x): exists on its node = %v, but the tracker has result %v", a.topic.Name, a.topic.ID[:2], local, res)
	}
	switch code := kernel.CodeOf(a.got.err); {
	case a.got.err == nil && !there:
		s.failf("topic %s (%x) was confirmed but does not exist", a.topic.Name, a.topic.ID[:2])
	case a.got.err != nil && code != kernel.CodeUnknown && there:
		s.failf("topic %s (%x) exists but was rejected: %v", a.topic.Name, a.topic.ID[:2], a.got.err)
	}
}

func (s *simulation) act() {
	n := s.nodes[s.rng.Intn(len(s.nodes))]
	k := s.rng.Intn(100)
	if k < 25 {
		s.net.Advance(time.Duration(s.rng.Intn(20)) * time.Millisecond)
		return
	}

	if !n.alive() {
		return
	}
	switch {
	case k < 45:
		_, _ = n.log.Step(1 + s.rng.Intn(8)) // the fault hook records disk failures
	case k < 55:
		n.log.Call()
	case k < 80:
		if n.c.Ready() == nil {
			n.ask()
		}
	case k < 86:
		if err := n.c.checkpoint(n.c.view.Load()); err != nil && n.left == nil {
			s.failf("node %d: checkpoint: %v", n.i, err)
		}
	case k < 88:
		n.log.Transfer(s.rng.Intn(len(s.nodes)))
	case k < 89:
		n.log.Sleep(time.Duration(s.rng.Intn(200)) * time.Millisecond)
	case k < 90:
		n.crash()
	case k < 92:
		*s.net.Link(n.i, s.rng.Intn(len(s.nodes))) = raftsim.SimLink{
			Cut:   s.rng.Intn(2) == 0,
			Loss:  s.rng.Intn(50),
			Delay: time.Duration(s.rng.Intn(100)) * time.Millisecond,
		}
	default:
		s.net.Heal()
	}
	s.answers()
}

// settleDown clears all faults, lets the replicas converge and compares them.
func (s *simulation) settleDown() {
	s.last = true
	s.net.Heal()
	for _, n := range s.nodes {
		if n.left != nil {
			n.crash() // the node must not keep running after a power loss
		}
		n.fault.Clear()
	}

	for range 200 {
		s.net.Advance(20 * time.Millisecond)
		for _, n := range s.nodes {
			if n.alive() {
				_, _ = n.log.Step(1 << 10)
				n.log.Call()
			}
		}
		s.answers()
	}

	var first bytes.Buffer
	for i, n := range s.nodes {
		var b bytes.Buffer
		if n.c == nil {
			s.failf("node %d is down", i)
			return
		}

		if err := n.c.State().Write(&b); err != nil {
			s.failf("node %d: write snapshot: %v", i, err)
		}
		if i == 0 {
			first = b
		}
		if !bytes.Equal(first.Bytes(), b.Bytes()) {
			s.failf("node %d at revision %d differs from node 0 at revision %d", i, n.c.Revision(), s.nodes[0].c.Revision())
		}
	}

	state := s.nodes[0].c.State()
	taken := make(map[int64]bool)
	revisions := make(map[uint64]bool)
	for _, a := range s.asked {
		s.check(a, state)
		if a.got == nil || a.got.err != nil {
			continue
		}
		if revisions[a.got.res.Revision] {
			s.failf("revision %d was returned twice", a.got.res.Revision)
		}
		revisions[a.got.res.Revision] = true
		for id := range a.count {
			id += a.got.res.Producers
			if taken[id] {
				s.failf("producer ID %d was allocated twice", id)
			} else {
				taken[id] = true
			}
		}
	}
}

func newSimulation(seed int64) *simulation {
	s := &simulation{rng: rand.New(rand.NewSource(seed))}
	s.net = raftsim.NewSimNet(s.rng, "a", "b", "c")
	for i := range 3 {
		n := &simNode{s: s, i: i, disk: vfstest.NewMem()}
		s.nodes = append(s.nodes, n)
		n.start()
	}
	return s
}

func (s *simulation) run() error {
	for range 1000 {
		s.act()
		if s.err != nil {
			return s.err
		}
	}

	s.settleDown()
	if s.net.Broken != "" {
		s.failf("%s", s.net.Broken)
	}
	return s.err
}

// sum returns a hash of all results returned to clients.
func (s *simulation) sum() uint64 {
	h := fnv.New64a()
	for _, a := range s.asked {
		if a.got != nil {
			fmt.Fprintln(h, a.topic, a.got.res.Revision, a.got.res.Producers, a.got.err)
		}
	}
	return h.Sum64()
}

// TestCatalogHistories checks that three catalogs converge and keep every confirmed
// command under node, disk and network faults. TEST_HISTORIES sets the number of
// histories and TEST_SEED the first seed.
func TestCatalogHistories(t *testing.T) {
	setting := func(name string, def int64) int64 {
		if n, err := strconv.ParseInt(os.Getenv(name), 10, 64); err == nil {
			return n
		}
		return def
	}

	usual := int64(300)
	if testing.Short() {
		usual = 50
	}
	n, first := setting("TEST_HISTORIES", usual), setting("TEST_SEED", 1)
	var confirmed, unknown, refused, installs int
	for seed := first; seed < first+n; seed++ {
		s := newSimulation(seed)
		if err := s.run(); err != nil {
			t.Fatalf("TEST_SEED=%d TEST_HISTORIES=1: %v", seed, err)
		}
		if seed%50 == 0 {
			if again := newSimulation(seed); again.run() != nil || again.sum() != s.sum() {
				t.Fatalf("seed %d is not deterministic", seed)
			}
		}

		confirmed = confirmed + s.confirmed
		unknown = unknown + s.unknown
		refused = refused + s.refused
		installs = installs + s.net.Installs
	}

	t.Logf("%d confirmed, %d unknown, %d refused, %d checkpoints sent", confirmed, unknown, refused, installs)
	if n >= 300 && (confirmed < 5*int(n) || unknown < int(n)/20 || refused < int(n)/20 || installs < int(n)/20) {
		t.Error("the histories covered too few outcomes or checkpoint installs; see the counts above")
	}
}
