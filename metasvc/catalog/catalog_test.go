package catalog

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/codec"
)

func apply(t *testing.T, s *State, ops ...Op) *State {
	t.Helper()
	next, _, err := s.Apply(ops)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func queueTopic(id byte, name string) PutTopic {
	return PutTopic{kernel.Topic{
		ID:         kernel.TopicID{id},
		Tenant:     "/",
		Name:       name,
		Partitions: 1,
		Queue:      &kernel.Queue{Durable: true},
	}}
}

func binding(exchange, queue, key string) Binding {
	return Binding{Tenant: "/", Binding: kernel.Binding{Exchange: exchange, Queue: queue, Key: key}}
}

func wantCode(t *testing.T, err error, code kernel.Code) {
	t.Helper()
	if err == nil || kernel.CodeOf(err) != code {
		t.Errorf("got %v, want code %d", err, code)
	}
}

func TestTopics(t *testing.T) {
	s := apply(t, &State{}, queueTopic(1, "q"))
	s = apply(t, s, queueTopic(1, "q")) // repeated
	_, _, err := s.Apply([]Op{queueTopic(2, "q")})
	wantCode(t, err, kernel.CodeExists)

	// A filter with the same name is a separate topic.
	filter := queueTopic(3, "q")
	filter.Topic.Kind = kernel.Filter
	s = apply(t, s, filter, PutShareGroup{ShareGroup{Address: kernel.QueueAddress("/", "q"), Topic: kernel.TopicID{1}}},
		PutShareGroup{ShareGroup{
			Address: kernel.ShareGroupAddress{Tenant: "/", Group: "other", Topic: "q"},
			Topic:   kernel.TopicID{1},
		}},
		PutBinding{binding(kernel.ExchangeTopic, "q", "a.#")})

	_, _, err = s.Apply([]Op{PutShareGroup{ShareGroup{Topic: kernel.TopicID{9}}}})
	wantCode(t, err, kernel.CodeNotFound)
	before := s
	s = apply(t, s, DropTopic{kernel.TopicID{1}}, DropTopic{kernel.TopicID{1}})
	n := 0
	s.Topics(func(*kernel.Topic) { n++ })
	s.ShareGroups(func(*ShareGroup) { n += 10 })
	s.Bindings(func(*Binding) { n += 100 })

	if n != 1 {
		t.Errorf("after DropTopic: topics + 10*groups + 100*bindings = %d, want 1", n)
	}
	if _, ok := before.ShareGroup(kernel.TopicID{1}, "other"); !ok {
		t.Error("DropTopic modified an earlier state")
	}
	if s.Revision() != 4 {
		t.Errorf("revision = %d, want 4", s.Revision())
	}
}

func TestSpreadTopicIsIndexedInEachGroup(t *testing.T) {
	check := func(s *State, want string) {
		t.Helper()
		got := ""
		for group := uint32(1); group <= 3; group++ {
			topics := 0
			s.TopicsAt(kernel.Location{Group: group}, func(*kernel.Topic) { topics++ })
			got += fmt.Sprintf("%d/%d ", topics, int(s.WithCounts(group, kernel.Load{})[kernel.LoadPartitions]))
		}

		if got != want {
			t.Errorf("topics/partitions by data group = %q, want %q", got, want)
		}
	}

	topic := kernel.Topic{
		ID:         kernel.TopicID{1},
		Tenant:     "/",
		Name:       "t",
		Partitions: 2,
		Location:   kernel.Location{Group: 2},
		Spread:     []uint32{2, 1},
	}

	s := apply(t, &State{}, PutTopic{topic})
	check(s, "1/1 1/1 0/0 ")
	topic.Partitions, topic.Spread = 4, []uint32{2, 1, 3, 2}
	s = apply(t, s, PutTopic{topic})
	check(s, "1/1 1/2 1/1 ")
	check(apply(t, s, DropTopic{topic.ID}), "0/0 0/0 0/0 ")
}

func TestBindings(t *testing.T) {
	x := PutExchange{kernel.Exchange{Tenant: "/", Name: "x", Type: kernel.Direct, Durable: true}}
	s := apply(t, &State{}, queueTopic(1, "q"), queueTopic(2, "q2"), x)
	_, _, err := s.Apply([]Op{PutBinding{binding("none", "q", "k")}})
	wantCode(t, err, kernel.CodeNotFound)

	_, _, err = s.Apply([]Op{PutBinding{binding("x", "none", "k")}})
	wantCode(t, err, kernel.CodeNotFound)
	changed := x
	changed.Exchange.Type = kernel.Fanout
	_, _, err = s.Apply([]Op{changed})
	wantCode(t, err, kernel.CodeExists)

	with := binding("x", "q", "k")
	with.Arguments = []kernel.Argument{{Name: "n", Value: int64(1)}}
	s = apply(t, s, PutBinding{binding("x", "q", "k")}, PutBinding{binding("x", "q", "k")},
		PutBinding{with}, PutBinding{binding("x", "q2", "k\x00")})
	count := func(s *State) (n int) {
		s.Bindings(func(*Binding) { n++ })
		return n
	}

	if n := count(s); n != 3 {
		t.Errorf("got %d bindings, want 3", n)
	}
	if n := count(apply(t, s, DropBinding{with}, DropBinding{with})); n != 2 {
		t.Errorf("got %d bindings after DropBinding, want 2", n)
	}
	if n := count(apply(t, s, DropTopic{kernel.TopicID{1}})); n != 1 {
		t.Errorf("got %d bindings after DropTopic, want 1", n)
	}
	if n := count(apply(t, s, DropExchange{"/", "x"})); n != 0 {
		t.Errorf("got %d bindings after DropExchange, want 0", n)
	}

	// A command is atomic.
	next, res, err := s.Apply([]Op{DropExchange{"/", "x"}, PutBinding{binding("x", "q", "k")}})
	if next != s || err == nil || res.Revision != s.Revision() {
		t.Errorf("invalid command: got error %v, want a failure that leaves the state unchanged", err)
	}
}

// TestEndProcess checks that ending a process drops its topics with everything that depends on
// them, and reports each drop.
func TestEndProcess(t *testing.T) {
	id := kernel.TopicID{1}
	own := queueTopic(1, "own")
	own.Topic.Location = kernel.Location{Process: 1}
	auto := func(name string) Op {
		return PutExchange{kernel.Exchange{Tenant: "/", Name: name, Type: kernel.Fanout, AutoDelete: true}}
	}
	outer := binding("outer", "inner", "")
	outer.ToExchange = true
	s := apply(t, &State{}, RegisterProcess{Node: "a"}, RegisterProcess{Node: "b"}, own,
		queueTopic(2, "durable"), auto("inner"), auto("outer"),
		PutShareGroup{ShareGroup{Address: kernel.QueueAddress("/", "own"), Topic: id}}, PutHolder{id, "own", "h"},
		PutBinding{binding("inner", "own", "")}, PutBinding{outer})

	s, res, err := s.Apply([]Op{RegisterProcess{Node: "a"}})
	want := []Op{
		DropBinding{binding("inner", "own", "")}, DropBinding{outer}, DropExchange{"/", "outer"}, DropExchange{"/", "inner"},
		DropHolder{id, "own", "h"}, DropShareGroup{id, "own"}, DropTopic{id}, EndProcess{1}, RegisterProcess{Node: "a"},
	}

	if err != nil || res.Process != 3 || !reflect.DeepEqual(res.Changes, want) {
		t.Fatalf("second registration = process %d, changes %+v, %v; want 3 and %+v", res.Process, res.Changes, err, want)
	}

	for id, want := range map[kernel.ProcessID]bool{0: false, 1: true, 2: false, 3: false, 4: false} {
		if got := s.ProcessEnded(id); got != want {
			t.Errorf("ProcessEnded(%d) = %v, want %v", id, got, want)
		}
	}

	if got := s.WithCounts(FirstDataGroup, kernel.Load{})[kernel.LoadQueues]; got != 1 {
		t.Errorf("queues of the first data group = %v, want 1", got)
	}

	_, _, err = s.Apply([]Op{own})
	wantCode(t, err, kernel.CodeNotFound)
}

func TestFencedOrEndedProcessHasLostItsLease(t *testing.T) {
	s := apply(t, &State{}, RegisterProcess{Node: "a"}, RegisterProcess{Node: "b"}, RegisterProcess{Node: "c"},
		FenceProcess{ID: 1, Fenced: true}, FenceProcess{ID: 2, Fenced: true},
		FenceProcess{ID: 2}, EndProcess{3}, FenceProcess{ID: 3})
	for id, want := range map[kernel.ProcessID]bool{1: true, 2: false, 3: true, 4: false} {
		if got := s.LeaseLost(id); got != want {
			t.Errorf("LeaseLost(%d) = %v, want %v", id, got, want)
		}
	}
}

// TestCreationRevisions checks that an update keeps the creation revision and a recreation
// does not.
func TestCreationRevisions(t *testing.T) {
	id := kernel.TopicID{1}
	put := []Op{
		PutTenant{kernel.Tenant{Name: "/"}}, PutUser{kernel.User{Name: "u"}}, queueTopic(1, "q"),
		PutShareGroup{ShareGroup{Address: kernel.QueueAddress("/", "q"), Topic: id}},
	}

	check := func(s *State, want uint64) {
		t.Helper()
		g, _ := s.ShareGroup(id, "q")
		if got := [...]uint64{
			s.TenantCreated("/"), s.UserCreated("u"), s.TopicCreated(id), g.Created,
		}; got != [...]uint64{want, want, want, want} {
			t.Errorf("creation revisions of tenant, user, topic and group = %v, want %d", got, want)
		}
	}

	s := apply(t, apply(t, &State{}, put...), put...)
	check(s, 1)
	check(apply(t, apply(t, s, DropTenant{"/"}, DropUser{"u"}), put...), 4)
}

func TestCommandOfAnotherTermIsRefused(t *testing.T) {
	cmd := Command{Term: 2, Ops: []Op{TakeProducers{1}}}
	_, _, err := cmd.Apply(&State{}, 3)
	wantCode(t, err, kernel.CodeUnavailable)
}

// BenchmarkSubscribe adds and drops one share group among 200,000.
func BenchmarkSubscribe(b *testing.B) {
	id := kernel.TopicID{1}
	group := func(i int) ShareGroup {
		return ShareGroup{Address: kernel.ShareGroupAddress{Tenant: "/", Group: strconv.Itoa(i), Topic: "q"}, Topic: id}
	}
	s, _, _ := (&State{}).Apply([]Op{queueTopic(1, "q")})
	for i := range 200_000 {
		s, _, _ = s.Apply([]Op{PutShareGroup{group(i)}})
	}
	g := group(-1)
	for b.Loop() {
		s, _, _ = s.Apply([]Op{PutShareGroup{g}, DropShareGroup{id, g.Address.Group}})
	}
}

func TestProducers(t *testing.T) {
	s, res, _ := (&State{}).Apply([]Op{TakeProducers{10}})
	_, res2, _ := s.Apply([]Op{TakeProducers{10}})
	if res.Producers != 0 || res2.Producers != 10 {
		t.Errorf("first producer IDs = %d, %d; want 0, 10", res.Producers, res2.Producers)
	}
}

// ops generates operations, most of which succeed.
func ops(t *rapid.T) []Op {
	name := rapid.SampledFrom([]string{"a", "b", "c/d", "é"})
	args := rapid.SampledFrom([][]kernel.Argument{nil, {
		{Name: "b", Value: true}, {Name: "f", Value: 1.5}, {Name: "i", Value: int64(-7)}, {Name: "n", Value: nil},
		{Name: "r", Value: kernel.Raw("x")}, {Name: "s", Value: "text"}, {Name: "y", Value: []byte{1, 2}},
	}})

	queue := func() *kernel.Queue {
		if rapid.Bool().Draw(t, "queue") {
			return &kernel.Queue{
				Type:       kernel.QueueType(rapid.IntRange(0, 2).Draw(t, "type")),
				Durable:    true,
				Owner:      1<<32 | 1,
				AutoDelete: rapid.Bool().Draw(t, "auto"),
				Arguments:  args.Draw(t, "args"),
			}
		}
		return nil
	}

	id := func(n string) kernel.TopicID { return kernel.TopicID{n[0], 0, 1} }
	draw := func() Op {
		n := name.Draw(t, "name")
		bd := Binding{
			Tenant: "/",
			Binding: kernel.Binding{
				Exchange:  kernel.ExchangeTopic,
				Queue:     n,
				Key:       name.Draw(t, "key"),
				Arguments: args.Draw(t, "args"),
			},
		}
		switch rapid.IntRange(0, 15).Draw(t, "op") {
		case 0:
			return PutExchange{kernel.Exchange{
				Tenant:     "/",
				Name:       n,
				Type:       kernel.Direct,
				AutoDelete: true,
				Internal:   true,
				Arguments:  args.Draw(t, "args"),
			}}
		case 1:
			return DropExchange{"/", n}
		case 2, 3:
			top := kernel.Topic{
				ID:         id(n),
				Tenant:     "/",
				Name:       n,
				Partitions: 3,
				Location:   kernel.Location{Group: 2},
				Config:     kernel.TopicConfig{"a": "", "b": "1"},
				Auto:       rapid.Bool().Draw(t, "auto"),
				Queue:      queue(),
				Retention:  kernel.RetainDay,
			}
			if rapid.Bool().Draw(t, "expires") {
				top.ExpiresAt = time.UnixMilli(1_700_000_000_123)
			}
			if rapid.Bool().Draw(t, "volatile") {
				top.Location = kernel.Location{Process: 1}
			} else if rapid.Bool().Draw(t, "spread") {
				top.Spread = []uint32{2, 1, 2}
			}
			return PutTopic{top}
		case 4:
			return DropTopic{id(n)}
		case 5:
			return PutShareGroup{ShareGroup{
				Address:       kernel.ShareGroupAddress{Tenant: "/", Kind: kernel.Filter, Group: name.Draw(t, "group"), Topic: n},
				Topic:         id(n),
				Owner:         true,
				AcquiredLimit: 20,
				Start: kernel.Position{
					Kind:  kernel.PositionKind(rapid.IntRange(1, 5).Draw(t, "start")),
					Value: rapid.Int64Range(0, 1<<40).Draw(t, "place"),
				},
				Queue: queue(),
			}}
		case 6:
			return DropShareGroup{id(n), "a"}
		case 7:
			return PutBinding{bd}
		case 8:
			return PutHolder{id(n), "a", name.Draw(t, "holder")}
		case 9:
			return DropHolder{id(n), "a", name.Draw(t, "holder")}
		case 10:
			return PutValue{n, rapid.SampledFrom([][]byte{nil, {}, {1}}).Draw(t, "value")}
		case 11:
			return RegisterProcess{Node: n, Boot: 7}
		case 12:
			id := kernel.ProcessID(rapid.IntRange(1, 3).Draw(t, "process"))
			return rapid.SampledFrom([]Op{
				EndProcess{id},
				EndCrashedProcess{id},
				FenceProcess{ID: id, Fenced: true},
				FenceProcess{ID: id, Slow: true},
				FenceProcess{ID: id},
			}).Draw(t, "op")
		case 13:
			epoch := rapid.Uint32Range(0, 2).Draw(t, "epoch")
			return rapid.SampledFrom([]Op{
				PutDataGroup{DataGroup{
					ID:        2,
					Replicas:  []string{"b", n},
					Bootstrap: n,
					Ready:     true,
					Pinned:    true,
					Epoch:     epoch,
					Survivor:  n,
				}},
				PutSettings{Settings{
					DataGroups:        int(epoch),
					ReplicationFactor: 5,
					ReplaceAfter:      7,
					Heartbeat:         9,
					NodeTimeout:       11,
				}},
			}).Draw(t, "op")
		case 14:
			return DropBinding{bd}
		default:
			return TakeProducers{1000}
		}
	}

	list := make([]Op, rapid.IntRange(1, 4).Draw(t, "ops"))
	for i := range list {
		list[i] = draw()
	}
	return list
}

// TestReplay checks that applying commands directly, applying them after encoding, and
// restoring a snapshot all produce the same state.
func TestReplay(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		direct, decoded := &State{}, &State{}
		for i := range rapid.IntRange(1, 20).Draw(t, "commands") {
			cmd := Command{ID: CommandID{Boot: 1 << 63, Seq: uint64(i)}, Origin: CommandID{2, 3}, Term: 4, Ops: ops(t)}
			got, err := DecodeCommand(cmd.Append(nil))
			if err != nil || !reflect.DeepEqual(got, cmd) {
				t.Fatalf("got %+v, %v, want %+v", got, err, cmd)
			}
			direct, _, _ = direct.Apply(cmd.Ops)
			decoded, _, _ = decoded.Apply(got.Ops)
		}

		var a, b bytes.Buffer
		if err := errors.Join(direct.Write(&a), decoded.Write(&b)); err != nil {
			t.Fatal(err)
		}
		restored, err := Read(bytes.NewReader(a.Bytes()))
		if err != nil {
			t.Fatal(err)
		}
		var c bytes.Buffer
		if err := restored.Write(&c); err != nil {
			t.Fatal(err)
		}

		if !bytes.Equal(a.Bytes(), b.Bytes()) || !bytes.Equal(a.Bytes(), c.Bytes()) {
			t.Fatal("replayed, restored and direct states differ")
		}
		if restored.Revision() != direct.Revision() {
			t.Fatalf("revision %d, want %d", restored.Revision(), direct.Revision())
		}

		direct.Topics(func(topic *kernel.Topic) {
			derived := func(s *State) [4]int {
				return [...]int{
					int(s.TopicCreated(topic.ID)),
					s.ShareGroupCount(topic.ID),
					s.Holders(topic.ID, "a"),
					int(s.WithCounts(2, kernel.Load{})[kernel.LoadPartitions]),
				}
			}
			if got, want := derived(restored), derived(direct); got != want {
				t.Fatalf("restored creation revision and counts of topic %s = %v, want %v", topic.Name, got, want)
			}
		})

		n := rapid.IntRange(0, a.Len()-1).Draw(t, "cut")
		if _, err := Read(bytes.NewReader(a.Bytes()[:n])); !errors.Is(err, codec.ErrCorrupt) {
			t.Fatalf("snapshot truncated to %d bytes: got %v, want ErrCorrupt", n, err)
		}
	})
}

func TestVersions(t *testing.T) {
	cmd := Command{ID: CommandID{1, 2}, Ops: []Op{DropExchange{"/", "x"}}}
	b := cmd.Append(nil)
	// Fixed bytes: version, boot, seq, op, two names.
	if got, want := hex.EncodeToString(b), "04"+"090100000000000000"+"1002"+"1a081206"+"0a012f"+"120178"; got != want {
		t.Errorf("encoding = %s, want %s", got, want)
	}

	b[0] = Version + 1
	if _, err := DecodeCommand(b); !errors.Is(err, ErrVersion) {
		t.Errorf("unknown command version: got %v, want ErrVersion", err)
	}

	b[0] = Version
	b = append(b[:12], 0x1a, 0x03, 0xfa, 0x7f, 0x00) // an op with the unassigned field number 2047
	if _, err := DecodeCommand(b); !errors.Is(err, ErrVersion) {
		t.Errorf("unknown op: got %v, want ErrVersion", err)
	}

	var snap bytes.Buffer
	if err := (&State{}).Write(&snap); err != nil {
		t.Fatal(err)
	}
	snap.Bytes()[0] = Version + 1
	if _, err := Read(&snap); !errors.Is(err, ErrVersion) {
		t.Errorf("unknown snapshot version: got %v, want ErrVersion", err)
	}
}

func FuzzDecodeCommand(f *testing.F) {
	seeds := []Op{
		queueTopic(1, "q"), DropTopic{},
		PutShareGroup{ShareGroup{Queue: &kernel.Queue{Arguments: []kernel.Argument{{Name: "a", Value: 1.5}}}}},
		PutBinding{binding("x", "q", "k")}, TakeProducers{5}, PutExchange{}, RegisterProcess{Node: "a"}, PutValue{"k", []byte{1}},
	}

	for i := range seeds {
		cmd := Command{ID: CommandID{7, uint64(i)}, Ops: seeds[:i+1]}
		f.Add(cmd.Append(nil))
	}

	f.Add([]byte{Version, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		cmd, err := DecodeCommand(b)
		if err != nil {
			if !errors.Is(err, codec.ErrCorrupt) && !errors.Is(err, ErrVersion) {
				t.Fatal(err)
			}
			return
		}

		again, err := DecodeCommand(cmd.Append(nil))
		if err != nil || !bytes.Equal(again.Append(nil), cmd.Append(nil)) {
			t.Fatalf("round trip = %+v, %v; want %+v", again, err, cmd)
		}
	})
}
