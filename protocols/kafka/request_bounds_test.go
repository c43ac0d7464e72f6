package kafka

import (
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/wait"
)

// populate gives every list in v two elements, every string a value and every structure a tagged field. It returns the
// number of the elements.
func populate(v reflect.Value) (elements int64) {
	switch v.Kind() {
	case reflect.Struct:
		if tags, ok := v.Addr().Interface().(*kmsg.Tags); ok {
			tags.Set(99, []byte("tag"))
			return 0
		}
		for i := range v.NumField() {
			elements += populate(v.Field(i))
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return populate(v.Elem())
	case reflect.String:
		v.SetString("name")
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		if v.Type().Elem().Kind() == reflect.Struct {
			return 2 + populate(v.Index(0)) + populate(v.Index(1))
		}
	}
	return elements
}

func TestLargeRequestsAreWalkedInEveryVersion(t *testing.T) {
	for _, key := range []int16{keyProduce, keyOffsetCommit, keyTxnOffsetCommit, keyJoinGroup, keySyncGroup} {
		for version := apis[key].min; version <= apis[key].max; version++ {
			req := kmsg.RequestForKey(key)
			elements := populate(reflect.ValueOf(req).Elem())
			req.SetVersion(version)
			h, rest, _ := parseHeader(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)[4:])
			h.frameSize = smallFrame + 1

			size, err := decodedSize(h, rest)
			_, truncated := decodedSize(h, rest[:len(rest)-1])

			if err != nil || size < elements*bytesPerElement || truncated == nil {
				t.Errorf("%s version %d: got %d bytes, error %v, and error %v without the last byte; want %d elements and one error",
					apiName(key), version, size, err, truncated, elements)
			}
		}
	}
}

func TestStatedLengthOfAnArrayIsCheckedBeforeDecoding(t *testing.T) {
	const length = maxGroupFrame - 100
	body := binary.BigEndian.AppendUint32([]byte{0, 0}, length) // the group, and the number of topics
	body = append(body, make([]byte, length)...)

	if _, err := decodedSize(header{key: keyOffsetCommit, frameSize: len(body)}, body); err == nil {
		t.Errorf("OffsetCommit with %d topics: got no error, want one", length)
	}
}

func TestRequestsWithoutALoginAreSmall(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	padding := strings.Repeat("x", smallFrame)

	for _, req := range []kmsg.Request{
		&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: padding[:maxString], ClientSoftwareVersion: padding[:maxString]},
		&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte(padding)},
	} {
		p := dial(t, addr)
		p.send(req)
		p.wantClosed()
	}
}

func TestRepeatedNamesAreMerged(t *testing.T) {
	type (
		resource = kmsg.DescribeConfigsRequestResource
		producer = kmsg.DescribeProducersRequestTopic
		fetched  = kmsg.FetchRequestTopic
		listed   = kmsg.ListOffsetsRequestTopic
	)
	config := func(name string, configs ...string) resource {
		return resource{ResourceName: name, ConfigNames: configs}
	}
	producers := func(name string, partitions ...int32) producer { return producer{Topic: name, Partitions: partitions} }
	fetch := func(name string, partitions ...int32) fetched {
		topic := fetched{Topic: name}
		for _, index := range partitions {
			topic.Partitions = append(topic.Partitions, kmsg.FetchRequestTopicPartition{Partition: index})
		}
		return topic
	}
	list := func(partitions ...int32) listed {
		topic := listed{Topic: "a"}
		for _, index := range partitions {
			topic.Partitions = append(topic.Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: index})
		}
		return topic
	}

	for _, c := range [][2]kmsg.Request{
		{&kmsg.DescribeGroupsRequest{Groups: []string{"b", "a", "b"}}, &kmsg.DescribeGroupsRequest{Groups: []string{"b", "a"}}},
		{&kmsg.DeleteGroupsRequest{Groups: []string{"a", "a"}}, &kmsg.DeleteGroupsRequest{Groups: []string{"a", "a"}}},
		{
			&kmsg.DescribeConfigsRequest{Resources: []resource{config("a", "x"), config("b", "x"), config("a", "y"), config("b")}},
			&kmsg.DescribeConfigsRequest{Resources: []resource{config("a", "x", "y"), config("b")}},
		},
		{
			&kmsg.DescribeProducersRequest{Topics: []producer{producers("a", 0, 0), producers("a", 1, 0)}},
			&kmsg.DescribeProducersRequest{Topics: []producer{producers("a", 0, 1)}},
		},
		{
			&kmsg.FetchRequest{Topics: []fetched{fetch("a", 1, 1), fetch("b", 1), fetch("a", 0, 1), fetch("b", 1)}},
			&kmsg.FetchRequest{Topics: []fetched{fetch("a", 1), fetch("b", 1), fetch("a", 0)}},
		},
		{&kmsg.ListOffsetsRequest{Topics: []listed{list(0), list(1)}}, &kmsg.ListOffsetsRequest{Topics: []listed{list(0, 1)}}},
		{&kmsg.ListOffsetsRequest{Topics: []listed{list(0), list(0)}}, &kmsg.ListOffsetsRequest{Topics: []listed{list(0), list(0)}}},
	} {
		got, want := c[0], c[1]

		mergeRepeats(got)

		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", apiName(got.Key()), got, want)
		}
	}
}

func TestOffsetFetchMergesAllOffsetsWithNamedOnes(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)
	p.createTopic("t", 2)
	ask[*kmsg.OffsetCommitResponse](p, &kmsg.OffsetCommitRequest{
		Group:  "g",
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 7}}}},
	})
	named := []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", Partitions: []int32{1, 1}}}

	resp := ask[*kmsg.OffsetFetchResponse](p, &kmsg.OffsetFetchRequest{
		Version: 8,
		Groups:  []kmsg.OffsetFetchRequestGroup{{Group: "g", Topics: named}, {Group: "g"}, {Group: "g", Topics: named}},
	})

	var got []string
	for _, g := range resp.Groups {
		for _, topic := range g.Topics {
			for _, partition := range topic.Partitions {
				got = append(got, fmt.Sprint(partition.Partition, "=", partition.Offset))
			}
		}
	}
	if want := []string{"1=-1", "0=7"}; len(resp.Groups) != 1 || !slices.Equal(got, want) {
		t.Errorf("got the offsets %v in %d groups, want %v in one", got, len(resp.Groups), want)
	}
}

func TestUnreadResponsesDelayOnlyLargeOnes(t *testing.T) {
	addr, s := start(t, newFake(), func(cfg *Config) { cfg.ResponseMemory = 1 << 20 })
	large := &kmsg.FindCoordinatorRequest{Version: 4}
	for i := range 120_000 {
		large.CoordinatorKeys = append(large.CoordinatorKeys, fmt.Sprint(i))
	}
	frame := kmsg.NewRequestFormatter().AppendRequest(nil, large, 1)
	buffer := s.responses.Of(nil)

	stalled := dial(t, addr)
	go func() {
		for range 4 * maxPending {
			_, _ = stalled.nc.Write(frame) // it fails once the connection is closed
		}
	}()
	wait.For(t, "the unread responses fill the buffer", buffer.Over)

	other := dial(t, addr)
	ask[*kmsg.FindCoordinatorResponse](other, &kmsg.FindCoordinatorRequest{CoordinatorKey: "g"})
	correlation := other.send(large)
	if got := buffer.Used(); got > 2*maxUnsent {
		t.Errorf("got %d bytes of large responses, want at most %d", got, 2*maxUnsent)
	}

	_ = stalled.nc.Close()
	resp := &kmsg.FindCoordinatorResponse{Version: 4}
	other.receive(correlation, resp)

	if got, want := len(resp.Coordinators), len(large.CoordinatorKeys); got != want {
		t.Errorf("the large response: got %d coordinators, want %d", got, want)
	}
	wait.Equal(t, "the bytes of large responses", 0, buffer.Used)
}

func TestOneTenantCannotHoldAllMemoryForDecoding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newDecodingMemory()
		for range 2 {
			go func() {
				release, _ := m.reserve(t.Context(), "noisy", decodedMemory)
				time.Sleep(time.Minute)
				release()
			}()
		}
		synctest.Wait()

		begin := time.Now()
		release, _ := m.reserve(t.Context(), "quiet", decodingReserve)
		release()

		if waited := time.Since(begin); waited > 0 {
			t.Errorf("the other tenant: got a wait of %v, want none", waited)
		}
		time.Sleep(3 * time.Minute)
	})
}
