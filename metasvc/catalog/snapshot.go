package catalog

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/metasvc/catalogpb"
	"github.com/trivium-mq/trivium/storage/codec"
)

// maxOp limits the size of one snapshot op. Names and arguments come from much smaller
// protocol frames.
const maxOp = 16 << 20

// Write writes a snapshot: the version byte, a header, and the ops that rebuild the state,
// each prefixed with its length. Equal states produce equal bytes.
func (s *State) Write(w io.Writer) error {
	bw := bufio.NewWriterSize(w, 64<<10)
	err := bw.WriteByte(Version)
	write := func(m proto.Message) {
		if err == nil {
			_, err = protodelim.MarshalTo(bw, m)
		}
	}
	putCreated := func(op Op, created uint64) {
		m := encodeOp(op)
		m.Created = created
		write(m)
	}
	put := func(op Op) { putCreated(op, 0) }
	write(&pb.SnapshotHeader{
		Revision:     s.revision,
		NextProducer: s.producers,
		LastProcess:  uint32(s.lastProcess),
		Version:      encodeVersion(s.raised),
	})
	if s.settings != nil {
		put(PutSettings{*s.settings})
	}

	// Each object follows those that it refers to.
	s.AllNodes(func(n *Node) { put(PutNode{*n}) })
	s.RemovedNodes(func(r *RemovedNode) { put(putRemoved{*r}) })
	s.LeaseHolders(func(p Process) { put(p) })
	s.dataGroups.Each(func(g *DataGroup) { put(PutDataGroup{*g}) })
	s.PendingSplits(func(split *Split) { put(pendingSplit{*split}) })
	s.Tenants(func(t *kernel.Tenant) { putCreated(PutTenant{*t}, s.TenantCreated(t.Name)) })
	s.Roles(func(r *kernel.Role) { put(PutRole{*r}) })
	s.Revocations(func(r *kernel.Revocation) { putCreated(PutRevocation{r.User, r.Time, r.Lifted}, r.Revision) })
	s.Users(func(u *kernel.User) { putCreated(PutUser{*u}, s.UserCreated(u.Name)) })
	s.Permissions(func(p *kernel.Permission) { put(PutPermission{*p}) })
	s.TopicPermissions(func(p *kernel.TopicPermission) { put(PutTopicPermission{*p}) })
	s.RuleSets(func(p *kernel.RuleSet) { put(PutRuleSet{*p}) })
	s.Policies(func(p *kernel.Policy) { put(PutPolicy{*p}) })
	s.Exchanges(func(x *kernel.Exchange) { putCreated(PutExchange{*x}, x.Created) })
	s.topics.Each(func(e *topicEntry) { putCreated(PutTopic{*e.Topic}, e.created) })
	s.ShareGroups(func(g *ShareGroup) { putCreated(PutShareGroup{*g}, g.Created) })
	s.holders.Each(func(h *PutHolder) { put(*h) })
	s.Bindings(func(b *Binding) { put(PutBinding{*b}) })
	s.ExchangeLogs(func(l *ExchangeLog) { put(PutExchangeLog{*l}) })
	s.Values("", func(key string, value []byte) { put(PutValue{key, value}) })
	write(&pb.Op{Op: &pb.Op_End{}})
	if err != nil {
		return err
	}
	return bw.Flush()
}

// Read reads a snapshot, to the end of r.
func Read(r io.Reader) (*State, error) {
	s, err := read(bufio.NewReaderSize(r, 64<<10))
	if errors.Is(err, ErrVersion) {
		return nil, fmt.Errorf("catalog snapshot: %w", err)
	} else if err != nil {
		return nil, fmt.Errorf("catalog snapshot: %w: %w", codec.ErrCorrupt, err)
	}
	return s, nil
}

func read(r *bufio.Reader) (*State, error) {
	if v, err := r.ReadByte(); err != nil {
		return nil, err
	} else if v != Version {
		return nil, fmt.Errorf("%w %d", ErrVersion, v)
	}

	messages := messageReader{r: r}
	var head pb.SnapshotHeader
	err := messages.next(&head)
	s := &State{
		producers:   head.NextProducer,
		lastProcess: kernel.ProcessID(head.LastProcess),
		raised:      decodeVersion(head.Version),
	}
	if err := cmp.Or(s.CheckSupported(), err); err != nil { // a later version explains an unknown field
		return nil, err
	}

	var res Result
	for {
		var m pb.Op
		if err := messages.next(&m); err != nil {
			return nil, err
		}
		if m.GetEnd() != nil {
			break
		}

		op := decodeOp(&m)
		if op == nil {
			return nil, fmt.Errorf("%w of an op", ErrVersion)
		}

		// New objects take their creation revision from the state.
		s.revision = m.Created
		res.Changes = res.Changes[:0]
		if err := op.apply(s, &res); err != nil {
			return nil, err
		}
	}

	if _, err := r.ReadByte(); err != io.EOF {
		return nil, errors.Join(errors.New("bytes left over"), err)
	}
	s.revision = head.Revision
	return s, nil
}

// messageReader reads the length-prefixed messages of a snapshot.
type messageReader struct {
	r   *bufio.Reader
	buf []byte
}

func (r *messageReader) next(m proto.Message) error {
	size, err := binary.ReadUvarint(r.r)
	if err != nil {
		return err
	}
	if size > maxOp {
		return fmt.Errorf("op of %d bytes", size)
	}

	r.buf = slices.Grow(r.buf[:0], int(size))[:size]
	if _, err := io.ReadFull(r.r, r.buf); err != nil {
		return err
	}

	err = kernelpb.UnmarshalKnown(r.buf, m)
	if errors.Is(err, kernelpb.ErrUnknownField) {
		return fmt.Errorf("%w: %w", ErrVersion, err)
	}
	return err
}
