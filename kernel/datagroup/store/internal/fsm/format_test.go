package fsm

import (
	"bytes"
	"errors"
	"path/filepath"
	"testing"

	"github.com/trivium-mq/trivium/integration/codebase/formats"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/vfs"
)

func TestFormatOfEntries(t *testing.T) {
	formats.Golden(t, "entries", func(v version.Number) map[string][]byte {
		topic, id := kernel.TopicID{1}, kernel.QoS2ID{PacketID: 2, Count: 3}
		put := PutCommand([]kernel.KV{{Key: []byte("a"), Value: []byte("v")}, {Key: []byte("b")}, {Key: []byte("c"), UpTo: 4}})
		copied, err := CopyCommand(1, &Copy{From: 2, To: 9, Start: 3, Epoch: 4}, 5)
		if err != nil {
			t.Fatal(err)
		}
		samples := map[string][]byte{
			"header":             entry.Header{Time: 1, Boot: 2, Counter: 3, Term: 4}.Append(nil),
			"section batch":      append(entry.AppendBatchPrefix(nil, []PartitionID{1, 2}, len("batch")), "batch"...),
			"section settlement": entry.AppendSettlementSection(nil, 1, 2, []byte("settlement")),
			"section command":    entry.AppendCommandSection(nil, []byte("command")),
			"section trim":       entry.AppendTrimSection(nil, 1, 2),
			"section QoS 2": entry.AppendQoS2Section(nil, &kernel.IdempotencyKey{
				Session:  "s",
				PacketID: 1,
				Part:     2,
				Epoch:    3,
			}),
			"section ID":          entry.AppendIDSection(nil, kernel.DedupID{1}),
			"section transaction": entry.AppendTransactionSection(nil, &entry.Transaction{ID: "t", Number: 1}),

			"barrier":            BarrierCommand(),
			"flush":              FlushCommand(),
			"create partitions":  CreatePartitionsCommand(topic, []PartitionSpec{{Index: 2}}, 3),
			"set retention":      SetRetentionCommand(topic, kernel.Retention{Age: 2, Bytes: 3}, 4),
			"create share group": CreateAtCommand(ShareGroupSpec{Topic: topic, Owner: true}, map[int32]int64{2: 3}, 4),
			"set owner":          SetOwnerCommand(1, true),
			"set limits":         SetLimitsCommand(1, &kernel.Limits{MaxLength: 2}, 3),
			"drop share group":   DropShareGroupCommand(1, 2),
			"drop topic":         DropTopicCommand(topic, 2),
			"put":                put,
			"put if stored":      PutIfStoredCommand(1, put),
			"mark":               MarkCommand(1, 2, []PartitionEnd{{3, 4}}, 0),
			"last consumer":      LastConsumerCommand(1, 2),
			"merge":              MergeCommand([]uint64{1, 2}),
			"compact": CompactCommand(log.CompactionStep{
				Partition: 1,
				First:     2,
				End:       3,
				Limit:     4,
				Now:       5,
				Horizon:   6,
			}),
			"fence session":  FenceCommand("s", 1, 2),
			"forget session": ForgetCommand("s", 1),
			"update session": UpdateCommand("s", 1, SessionUpdate{
				Sequence: 2,
				Release:  []uint16{3},
				Reserve:  []kernel.QoS2ID{id},
				Complete: []kernel.QoS2ID{id},
			}),
			"outbound QoS 2": QoS2Command(AppendQoS2Run(nil, "s", 2, AppendQoS2Op(AppendBind(nil, id, 4, 5, 6, 7), 2, id))),
			"write markers": WriteMarkersCommand([]MarkerTarget{{Partition: 1, Forward: true}},
				record.Marker{ProducerID: 2, Commit: true}, 3),
			"forwarded":      ForwardedCommand(2, 9),
			"withdraw split": WithdrawSplitCommand(2),
			"copy":           copied,
		}
		if v >= version.V3 {
			key := &kernel.IdempotencyKey{Session: "s", PacketID: 1, Part: 2, Epoch: 3, Digest: 4}
			samples["section QoS 2 with a digest"] = entry.AppendQoS2Section(nil, key)
			samples["section first sequence"] = entry.AppendFirstSequenceSection(nil, kernel.FirstSequenceAny)

			packed := &entry.Packed{Order: record.TimeOrder{Earliest: 3, Lag: 4}, Payload: 5, Length: len("pack")}
			header := bytes.Repeat([]byte{6}, record.HeaderSize)
			samples["section packed batch"] = append(entry.AppendPackedPrefix(nil, []PartitionID{1, 2}, header, packed), "pack"...)
		}
		return samples
	})
}

// The state in a stored checkpoint encodes to the same bytes again.
func TestFormatOfCheckpoints(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, v := range formats.Versions() {
		groups, _ := filepath.Glob(filepath.Join(formats.Unpack(t, v, "backup"), "group-*"))
		if len(groups) == 0 {
			t.Fatalf("the backup of cluster version %d has no data group", v)
		}
		for _, dir := range groups {
			same := func(what string, got, want []byte) {
				if !bytes.Equal(got, want) {
					t.Errorf("%s of %s at cluster version %d: got %x, want %x; %s",
						what, filepath.Base(dir), v, got, want, formats.Advice)
				}
			}

			store, err := checkpoint.Open(vfs.OS(), filepath.Join(dir, "checkpoints"))
			must(err)

			meta, payload, err := store.Latest()
			must(err)
			var stored bytes.Buffer
			_, err = stored.ReadFrom(payload)
			must(errors.Join(err, payload.Close()))
			state, _, err := snapshot.Read(bytes.NewReader(stored.Bytes()), meta.Size)
			must(err)

			for what, part := range map[string][]byte{
				"manifest": state.Manifest.Append(nil),
				"window list": snapshot.AppendWindows(nil,
					[][]snapshot.Window{state.Windows}),
				"KV chain": state.Chain.AppendTo(nil),
			} {
				if !bytes.Contains(stored.Bytes(), part) {
					same(what, part, stored.Bytes())
				}
			}

			for _, w := range state.Windows {
				window, _, err := sharegroup.Decode(w.Data)
				must(err)
				same("window", window.AppendTo(nil), w.Data)
			}

			records, err := log.Open(vfs.OS(), filepath.Join(dir, "segments"), log.Options{}, state.Manifest)
			must(err)
			m := New(Config{Dispatcher: noDispatch{}, Proposer: idle{}, Completer: idle{}})
			m.SetLog(records)
			must(m.Load(state))
			same("tables", m.Snapshot().AppendTo(nil), state.Tables)
			must(records.Close())
		}
	}
}
