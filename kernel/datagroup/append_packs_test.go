package datagroup

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/storage/pack"
)

func TestPackedAppendsKeepTheirOrderAndTheirTopicsApart(t *testing.T) {
	const noTopic, noisyTopic = 0, 3
	packer := pack.New(pack.Auto, func() bool { return true })

	rapid.Check(t, func(t *rapid.T) {
		random := rand.NewChaCha8([32]byte{})
		var topics []kernel.TopicID
		sent := &datagrouppb.AppendBatch{Floor: 5}
		sizes := map[uint32]int{}
		for _, topic := range rapid.SliceOfN(rapid.Uint32Range(noTopic, noisyTopic), 1, 60).Draw(t, "topics") {
			body := bytes.Repeat([]byte{byte(len(topics))}, rapid.IntRange(100, 3000).Draw(t, "size"))
			if topic == noisyTopic {
				_, _ = random.Read(body) // never fails
			}
			sizes[topic] += len(body)
			sent.Appends = append(sent.Appends, &datagrouppb.Append{Slot: topic, Record: body})
			topics = append(topics, kernel.TopicID{byte(topic)})
		}

		msg := proto.CloneOf(sent)
		(&appendPacker{packer: packer}).pack(msg, topics)

		packed := map[uint32]bool{}
		for _, p := range msg.Packs {
			appends, err := unpackGroup(p)
			if err != nil || slices.ContainsFunc(appends, func(a *datagrouppb.Append) bool { return a.Slot != appends[0].Slot }) {
				t.Fatalf("a pack has the error %v, or the appends of two topics", err)
			}
			packed[appends[0].Slot] = true
		}
		for topic, size := range sizes {
			if want := topic != noTopic && topic != noisyTopic && size > pack.MinSize; packed[topic] != want {
				t.Fatalf("topic %d with %d bytes is packed: got %v, want %v", topic, size, packed[topic], want)
			}
		}

		if err := unpackAppends(msg); err != nil || !proto.Equal(msg, sent) {
			t.Fatalf("got the error %v, or another message than was sent", err)
		}
	})
}

func TestMalformedOrderOfPacksIsRefused(t *testing.T) {
	for _, order := range [][]uint32{nil, {1, 1}, {1, 3}, {2, 2}, {0, 2}} {
		msg := &datagrouppb.AppendBatch{}
		for range 2 {
			msg.Appends = append(msg.Appends, &datagrouppb.Append{Record: make([]byte, pack.MinSize)})
		}
		(&appendPacker{packer: pack.New(pack.LZ4, func() bool { return true })}).pack(msg, []kernel.TopicID{{1}, {1}})

		msg.Order = order
		if err := unpackAppends(msg); err == nil {
			t.Errorf("the order %v of one pack with two appends was accepted", order)
		}
	}
}
