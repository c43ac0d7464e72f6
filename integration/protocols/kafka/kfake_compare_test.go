package kafka

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// This file is the machinery of TestResponsesMatchKfake: it sends the same request to
// Trivium and to franz-go's kfake and compares every field of the responses.

// side is one of the two brokers, with the values that it chose itself.
type side struct {
	*rawConn
	address  string
	node     int32
	epoch    int32               // leader epoch
	ids      map[string][16]byte // topic IDs by name
	members  map[string]string   // member IDs by label
	producer int64
	aliases  map[string]string // placeholders for such values, by their text
}

// comparison is one run of the scenario.
type comparison struct {
	t       *testing.T
	prefix  string // of all topic and group names
	level   int16  // the version to use, within the range that both brokers support
	ranges  map[int16][2]int16
	sides   [2]*side // Trivium, kfake
	results *coverage
}

// coverage collects what the runs have compared.
type coverage struct {
	mu       sync.Mutex
	versions map[[2]int16]bool // API key and version
	used     map[int]bool      // indexes into knownDifferences
	reported map[string]bool
}

func newComparison(t *testing.T, level int16, results *coverage) *comparison {
	fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.AllowAutoTopicCreation(), kfake.DefaultNumPartitions(1))
	must(t, err)
	t.Cleanup(fake.Close)

	c := &comparison{t: t, prefix: harness.Name("diff") + "-", level: level, results: results}
	for i, address := range []string{shared.Kafka, fake.ListenAddrs()[0]} {
		s := &side{
			rawConn: dialRaw(t, address),
			address: address,
			ids:     map[string][16]byte{},
			members: map[string]string{},
			aliases: map[string]string{},
		}

		meta := s.request(&kmsg.MetadataRequest{
			Version:                7,
			AllowAutoTopicCreation: true,
			Topics:                 []kmsg.MetadataRequestTopic{{Topic: new(harness.Name("probe"))}},
		}).(*kmsg.MetadataResponse)

		s.node, s.epoch = meta.Brokers[0].NodeID, meta.Topics[0].Partitions[0].LeaderEpoch
		s.aliases[*meta.ClusterID], s.aliases[fmt.Sprint(meta.Brokers[0].Port)] = "<cluster>", "<port>"
		c.sides[i] = s
	}

	c.ranges = commonRanges(c.sides[0].rawConn, c.sides[1].rawConn)
	return c
}

// commonRanges returns, for each API that Trivium advertises, the versions that both brokers support.
func commonRanges(trivium, fake *rawConn) map[int16][2]int16 {
	ranges := make(map[int16][2]int16)
	for _, k := range trivium.request(&kmsg.ApiVersionsRequest{}).(*kmsg.ApiVersionsResponse).ApiKeys {
		ranges[k.ApiKey] = [2]int16{k.MinVersion, k.MaxVersion}
	}
	for _, k := range fake.request(&kmsg.ApiVersionsRequest{}).(*kmsg.ApiVersionsResponse).ApiKeys {
		if r, ok := ranges[k.ApiKey]; ok {
			ranges[k.ApiKey] = [2]int16{max(r[0], k.MinVersion), min(r[1], k.MaxVersion)}
		}
	}

	delete(ranges, int16(kmsg.DescribeQuorum))                                    // kfake lacks it
	ranges[int16(kmsg.JoinGroup)] = [2]int16{1, ranges[int16(kmsg.JoinGroup)][1]} // kfake expires v0 members at once
	return ranges
}

// version returns the version of an API in this run.
func (c *comparison) version(key kmsg.Key) int16 {
	r := c.ranges[int16(key)]
	return min(max(c.level, r[0]), r[1])
}

// check sends the request that build returns to each broker and compares the responses.
func (c *comparison) check(step string, build func(*side) kmsg.Request) {
	c.t.Helper()
	c.compare(step, c.exchange(build))
}

// exchange sends a request to each broker and returns the responses.
func (c *comparison) exchange(build func(*side) kmsg.Request) (responses [2]kmsg.Response) {
	c.t.Helper()
	for i, s := range c.sides {
		req := build(s)
		req.SetVersion(c.version(kmsg.Key(req.Key())))
		responses[i] = s.request(req)
	}
	return responses
}

// compare reports the fields that differ and are not in knownDifferences.
func (c *comparison) compare(step string, responses [2]kmsg.Response) {
	c.t.Helper()
	key, version := responses[0].Key(), responses[0].GetVersion()
	var fields [2]map[string]string
	for i, s := range c.sides {
		fields[i] = make(map[string]string)
		c.flatten(s, fields[i], "", reflect.ValueOf(responses[i]).Elem())
	}

	all := maps.Clone(fields[0])
	maps.Copy(all, fields[1])
	c.results.mu.Lock()
	defer c.results.mu.Unlock()
	c.results.versions[[2]int16{key, version}] = true
	reported := "" // an element that one side lacks is reported without its fields
	for _, path := range slices.Sorted(maps.Keys(all)) {
		got, want := cmp.Or(fields[0][path], absent), cmp.Or(fields[1][path], absent)
		if got == want || reported != "" && strings.HasPrefix(path, reported) {
			continue
		}
		if got == absent || want == absent {
			reported = path + "."
		}
		line := fmt.Sprintf("%s/%s: %s = %s, kfake %s", kmsg.NameForKey(key), step, path[1:], got, want)
		if i := slices.IndexFunc(knownDifferences, func(d difference) bool { return d.pattern.MatchString(line) }); i >= 0 {
			c.results.used[i] = true
		} else if !c.results.reported[line] {
			c.results.reported[line] = true
			c.t.Errorf("v%d %s", version, line)
		}
	}
}

const absent = "<absent>"

// flatten stores every field under v in out, by path. List elements are keyed by their
// identity, so that order does not matter, and values that a broker chooses are replaced
// by placeholders.
func (c *comparison) flatten(s *side, out map[string]string, path string, v reflect.Value) {
	field := path[strings.LastIndex(path, ".")+1:]
	switch {
	case v.Kind() == reflect.Pointer && v.IsNil():
		out[path] = "null"
	case v.Kind() == reflect.Pointer:
		c.flatten(s, out, path, v.Elem())
	case v.Kind() == reflect.Struct:
		out[path] = "{}"
		for f, value := range v.Fields() {
			if f.Name != "UnknownTags" {
				c.flatten(s, out, path+"."+f.Name, value)
			}
		}
	case field == "RecordBatches" || field == "Records":
		out[path] = s.batches(v.Bytes())
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct:
		out[path] = "list"
		if field == "AbortedTransactions" && v.IsNil() {
			out[path] = "null"
		}
		for i := range v.Len() {
			key, ours := c.identity(s, v.Index(i))
			for out[path+"["+key+"]"] != "" {
				key += "'" // a duplicate
			}
			if ours {
				c.flatten(s, out, path+"["+key+"]", v.Index(i))
			}
		}
	default:
		out[path] = c.text(s, field, v)
	}
}

// identity returns the key of a list element. ours is false for the topics and groups of
// other tests on the shared broker.
func (c *comparison) identity(s *side, element reflect.Value) (key string, ours bool) {
	for _, field := range []string{
		"Topic", "Group", "GroupID", "TopicID", "Partition", "ApiKey", "ResourceName",
		"Name", "MemberID", "Key", "FirstOffset", "TransactionalID",
	} {
		v := reflect.Indirect(element.FieldByName(field))
		if !v.IsValid() || v.IsZero() && !v.CanInt() {
			continue
		}
		foreign := (field == "Topic" || field == "Group" || field == "TransactionalID") &&
			!strings.HasPrefix(v.String(), c.prefix)
		return strings.Trim(c.text(s, field, v), `"`), !foreign
	}
	return "", true
}

// text formats a leaf value.
func (c *comparison) text(s *side, field string, v reflect.Value) string {
	text := fmt.Sprint(v.Interface())
	switch field {
	case "NodeID", "Leader", "LeaderID", "ControllerID", "Replicas", "ISR":
		if strings.Trim(text, "[]") == fmt.Sprint(s.node) {
			return "<node>"
		}
	case "LeaderEpoch":
		if text == fmt.Sprint(s.epoch) {
			return "<epoch>"
		}
	case "ProducerID":
		if text == fmt.Sprint(s.producer) {
			return "<producer>"
		}
	}

	if alias, ok := s.aliases[text]; ok {
		return alias
	}
	switch value := v.Interface().(type) {
	case string:
		return strconv.Quote(strings.ReplaceAll(value, c.prefix, ""))
	case []byte:
		return fmt.Sprintf("%q", value)
	case [16]byte:
		return fmt.Sprintf("%x", value)
	}
	return text
}

// batches summarizes fetched batches by every header field and a checksum of the records.
func (s *side) batches(b []byte) string {
	var list []string
	for len(b) > 0 {
		size := 12 + binary.BigEndian.Uint32(b[8:])
		var batch kmsg.RecordBatch
		must(s.t, batch.ReadFrom(b[:size]))
		batch.PartitionLeaderEpoch -= s.epoch
		if batch.ProducerID >= 0 {
			batch.ProducerID, batch.CRC = batch.ProducerID-s.producer, 0
		}
		batch.Records = binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(batch.Records))
		list, b = append(list, fmt.Sprint(batch)), b[size:]
	}
	return fmt.Sprint(list)
}

// difference is a deliberate difference from kfake. Its pattern matches a line of the form
// "API/step: path = value, kfake value".
type difference struct {
	pattern *regexp.Regexp
	reason  string
}

func differs(pattern, reason string) difference {
	return difference{regexp.MustCompile("^(?:" + pattern + ")$"), reason}
}
