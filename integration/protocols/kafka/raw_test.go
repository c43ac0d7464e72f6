package kafka

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// rawConn sends requests in exactly the version that they name.
type rawConn struct {
	t    *testing.T
	conn net.Conn
}

func dialRaw(t *testing.T, address string) *rawConn {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return &rawConn{t, conn}
}

func (c *rawConn) request(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	c.send(req)
	return c.receive(req)
}

func (c *rawConn) send(req kmsg.Request) {
	c.t.Helper()
	must(c.t, c.conn.SetDeadline(time.Now().Add(longTimeout)))
	_, err := c.conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("raw")).AppendRequest(nil, req, 1))
	must(c.t, err)
}

// receive reads the response to req.
func (c *rawConn) receive(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	var size [4]byte
	if _, err := io.ReadFull(c.conn, size[:]); err != nil {
		c.t.Fatalf("read %s v%d response from %s: %v", kmsg.NameForKey(req.Key()), req.GetVersion(), c.conn.RemoteAddr(), err)
	}
	r := kbin.Reader{Src: make([]byte, binary.BigEndian.Uint32(size[:]))}
	_, err := io.ReadFull(c.conn, r.Src)
	must(c.t, err)
	r.Int32() // correlation ID
	resp := req.ResponseKind()
	if resp.IsFlexible() && resp.Key() != int16(kmsg.ApiVersions) {
		kmsg.SkipTags(&r)
	}
	must(c.t, resp.ReadFrom(r.Src))
	return resp
}

func (c *rawConn) produce(topic string, partition int32, batch []byte) kmsg.ProduceResponseTopicPartition {
	c.t.Helper()
	return c.request(&kmsg.ProduceRequest{
		Version:       7,
		Acks:          -1,
		TimeoutMillis: 10_000,
		Topics: []kmsg.ProduceRequestTopic{{
			Topic:      topic,
			Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}},
		}},
	}).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
}

// makeBatch encodes one record per value, with timestamps that count up from millis.
func makeBatch(millis int64, values ...string) []byte {
	return makeProducerBatch(-1, -1, -1, millis, values...)
}

// makeProducerBatch is makeBatch for an idempotent producer.
func makeProducerBatch(producer int64, epoch int16, sequence int32, millis int64, values ...string) []byte {
	n := int32(len(values))
	batch := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1,
		Magic:                2,
		LastOffsetDelta:      n - 1,
		FirstTimestamp:       millis,
		MaxTimestamp:         millis + int64(n) - 1,
		ProducerID:           producer,
		ProducerEpoch:        epoch,
		FirstSequence:        sequence,
		NumRecords:           n,
	}

	for i, value := range values {
		r := kmsg.Record{OffsetDelta: int32(i), TimestampDelta64: int64(i), Value: []byte(value)}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		batch.Records = r.AppendTo(batch.Records)
	}

	b := batch.AppendTo(nil)
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}
