package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/codec"
)

// idle is a Proposer and Completer for the calls that Load makes.
type idle struct {
	Proposer
	Completer
}

func (idle) Skip() {}
func (idle) Post() {}

// load returns a machine with the given tables and the log of from.
func load(from *Machine, tables []byte) (*Machine, error) {
	m := New(Config{Dispatcher: noDispatch{}, Proposer: idle{}, Completer: idle{}})
	m.SetLog(from.Log())
	return m, m.Load(&snapshot.State{Tables: tables})
}

// fill sets every field below v to a different value that is not zero.
func fill(v reflect.Value, n *int64) {
	*n++
	if owner, ok := v.Addr().Interface().(*kernel.Owner); ok {
		*owner = kernel.NewOwner(fmt.Sprint("\xff", *n))
		return
	}

	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i), n)
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), n)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString(fmt.Sprint("\xff", *n)) // not UTF-8
	default:
		v.Set(reflect.ValueOf(*n).Convert(v.Type()))
	}
}

// TestSettingsSurviveCommandAndCheckpoint fails if the schema lacks a field of
// kernel.Retention or kernel.Limits.
func TestSettingsSurviveCommandAndCheckpoint(t *testing.T) {
	var retention kernel.Retention
	var quorum kernel.Limits
	var address kernel.ShareGroupAddress
	for _, v := range []any{&retention, &quorum, &address} {
		fill(reflect.ValueOf(v).Elem(), new(int64))
	}
	quorum.Stream = false
	stream := kernel.NoLimits()
	stream.Stream = true
	stream.DeadLetterKey = new(string) // empty differs from absent
	unlimited := kernel.NoLimits()

	m := newTestMachine()
	topic := kernel.TopicID{1}
	partitions := []PartitionSpec{{Retention: retention}, {Index: 1}}
	mustApply(t, m, CreatePartitionsCommand(topic, partitions, 1))
	var specs []ShareGroupSpec
	for i, limits := range []*kernel.Limits{&quorum, &stream, &unlimited, nil} {
		address.Group = fmt.Sprint("\xff", i)
		spec := ShareGroupSpec{Topic: topic, Address: address, Owner: i%2 == 0, FromStart: i < 2, Limits: limits}
		specs = append(specs, spec)
		mustApply(t, m, CreateShareGroupCommand(spec, 2))
	}

	mustApply(t, m, SetLimitsCommand(1, &quorum, 3))
	mustApply(t, m, LastConsumerCommand(2, 7))
	mustApply(t, m, HoldersCommand(2, []kernel.ProcessID{3, 4}))
	mustApply(t, m, MarkCommand(2, 5, nil, 0))
	m.groups[1].ttlHistory = TTLHistory{{1, 7, kernel.Unlimited}, {1, 9, time.Second}}
	tables := m.Snapshot().AppendTo(nil)
	restored, err := load(m, tables)
	if err != nil {
		t.Fatal(err)
	}

	for i, want := range partitions {
		if got := restored.topics[topic].parts[i].retention; got != want.Retention {
			t.Errorf("retention of partition %d = %+v, want %+v", i, got, want.Retention)
		}
	}

	groups := restored.ShareGroupInfos()
	for i, want := range specs {
		if got := groups[i].Spec; !reflect.DeepEqual(got, want) {
			t.Errorf("group %d = %+v with limits %+v, want %+v with %+v", i, got, got.Limits, want, want.Limits)
		}
	}

	if want := m.ShareGroupInfos(); !reflect.DeepEqual(groups, want) {
		t.Errorf("restored groups = %+v, want %+v", groups, want)
	}
	if !bytes.Equal(restored.Snapshot().AppendTo(nil), tables) {
		t.Error("the restored tables encode to other bytes than the original ones")
	}
}

func TestUnknownFieldsAreRefused(t *testing.T) {
	field := protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 1)
	m := newTestMachine()

	create := CreatePartitionsCommand(kernel.TopicID{1}, []PartitionSpec{{}}, 1)
	mustApply(t, m, create)
	mustApply(t, m, CreateShareGroupCommand(ShareGroupSpec{Topic: kernel.TopicID{1}}, 1))
	if err := newTestMachine().applyCommand(append(create, field...)); !errors.Is(err, entry.ErrFormat) {
		t.Errorf("command with an unknown field: got %v, want ErrFormat", err)
	}

	rows := []string{"Tables", "Topic", "Partition", "ShareGroup"}
	for _, changed := range rows {
		var tables []byte
		d := entry.NewDecoder(m.Snapshot().AppendTo(nil))

		for _, name := range rows {
			row := bytes.Clone(d.Prefixed())
			if name == changed {
				row = append(row, field...)
			}
			tables = codec.AppendBytes(tables, row)
		}

		if _, err := load(m, append(tables, d.B...)); !errors.Is(err, entry.ErrFormat) {
			t.Errorf("%s with an unknown field: got %v, want ErrFormat", changed, err)
		}
	}
}

func TestMalformedCommandsAreRefused(t *testing.T) {
	valid := CreatePartitionsCommand(kernel.TopicID{1}, []PartitionSpec{{}}, 1)
	for name, command := range map[string][]byte{
		"truncated":         valid[:len(valid)-1],
		"short topic ID":    encodeCommand(cmdDropTopic, &storepb.DropTopic{TopicId: []byte{1}}),
		"negative index":    CreatePartitionsCommand(kernel.TopicID{1}, []PartitionSpec{{Index: -1}}, 1),
		"negative offset":   CreateAtCommand(ShareGroupSpec{}, map[int32]int64{0: -1}, 1),
		"missing limits":    SetLimitsCommand(1, nil, 1),
		"too many segments": MergeCommand(make([]uint64, snapshot.MaxMerge+1)),
	} {
		if err := newTestMachine().applyCommand(command); !errors.Is(err, entry.ErrFormat) {
			t.Errorf("%s: got %v, want ErrFormat", name, err)
		}
	}
}

func TestCountsBeyondTheCheckpointAreRefused(t *testing.T) {
	id := make([]byte, 16)
	for _, topic := range []*storepb.Topic{{Id: id}, {Id: id, PartitionCount: 1 << 62}, {Id: id, ShareGroupCount: 1 << 62}} {
		var w rowWriter
		w.write(&storepb.Tables{TopicCount: 1 << 62})
		w.write(topic)
		if _, err := load(newTestMachine(), w.b); !errors.Is(err, entry.ErrFormat) {
			t.Errorf("topic %v: got %v, want ErrFormat", topic, err)
		}
	}
}

// TestSchemaHasNoMapsOrStrings checks what determinism and appendMessage rely on.
func TestSchemaHasNoMapsOrStrings(t *testing.T) {
	var check func(protoreflect.MessageDescriptors)
	check = func(messages protoreflect.MessageDescriptors) {
		for i := range messages.Len() {
			fields := messages.Get(i).Fields()
			for k := range fields.Len() {
				if f := fields.Get(k); f.IsMap() || f.Kind() == protoreflect.StringKind {
					t.Errorf("%s is a map or string, want a sorted list or bytes", f.FullName())
				}
			}
			check(messages.Get(i).Messages())
		}
	}
	check(new(storepb.Tables).ProtoReflect().Descriptor().ParentFile().Messages())
}
