package kafka

import (
	"bytes"
	"reflect"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
)

const (
	// maxTracedResponse is the size in bytes of the largest response whose fields a trace shows.
	maxTracedResponse = 4 << 20
	// maxTracedRecords is how many bytes a trace decompresses for one packet.
	maxTracedRecords = 1 << 20
	// bareSASLName names the messages of a SASL exchange without request headers.
	bareSASLName = "SASL"
)

// traceRequest traces a request, which need not be valid.
func (c *conn) traceRequest(frame []byte) {
	c.tap.Add(packettrace.In, len(frame)+4, func(d *packettrace.Description) {
		if c.auth.bare {
			d.Name = bareSASLName
			return
		}

		h, rest, err := parseHeader(frame)
		if err != nil {
			d.Name = "invalid request"
			return
		}

		describeHeader(d, h)
		a, known := apis[h.key]
		if !known || h.version < a.min || h.version > a.max {
			return
		}

		isAffordable := len(frame) <= smallFrame || (h.key == keyProduce && c.client != nil)
		if _, err := decodedSize(h, rest); err != nil || !isAffordable {
			return
		}

		if req, err := decode(h, rest); err == nil {
			c.describeBody(d, h.key, req)
		}
	})
}

// traceResponse traces the response to a request. bufs starts with the size field. The writer calls it.
func (c *conn) traceResponse(h header, bufs ...[]byte) {
	size := 0
	for _, b := range bufs {
		size += len(b)
	}

	c.tap.Add(packettrace.Out, size, func(d *packettrace.Description) {
		if h.key == keyBareSASL {
			d.Name = bareSASLName
			return
		}

		describeHeader(d, h)
		if size > maxTracedResponse || h.version > apis[h.key].max {
			return
		}

		resp := kmsg.ResponseForKey(h.key)
		resp.SetVersion(h.version)
		start := len(appendHeader(nil, 0, resp.IsFlexible() && h.key != keyApiVersions))
		if frame := bytes.Join(bufs, nil); len(frame) >= start && resp.ReadFrom(frame[start:]) == nil {
			c.describeBody(d, h.key, resp)
		}
	})
}

func describeHeader(d *packettrace.Description, h header) {
	d.Name = apiName(h.key)
	d.Fields.Value("version", h.version)
	d.Fields.Value("correlation_id", h.correlation)
}

// describeBody describes a request or response. Pairs.Struct shows no byte slices, which hold SASL messages.
func (c *conn) describeBody(d *packettrace.Description, key int16, body any) {
	altersConfigs := kmsg.Key(key) == kmsg.AlterConfigs || kmsg.Key(key) == kmsg.IncrementalAlterConfigs
	records := recordsDescriber{to: &d.Content}
	d.Fields.Struct(body, func(name string, value reflect.Value) bool {
		switch name {
		case "version", "unknown_tags", "api_keys":
			return true
		case "throttle_millis":
			return value.IsZero()
		case "error_code", "acknowledge_error_code":
			if code := int16(value.Int()); code != 0 {
				d.Fields.Value(name, kerr.TypedErrorForCode(code).Message)
			}
			return true
		case "topic_id": // occurs in responses only after the login, which has set c.client
			if id, _ := value.Interface().([16]byte); c.client != nil {
				if t, ok := c.client.topics.TopicByID(id); ok {
					d.Fields.Text(name, t.Name)
					return true
				}
			}
		case "value": // a broker setting may be a password
			return altersConfigs
		case "records", "record_batches":
			if batches, ok := value.Interface().([]byte); ok && c.client != nil {
				records.describe(batches)
			}
		}
		return false
	})
}

// recordsDescriber describes the first records of one packet. It decompresses at most one batch.
type recordsDescriber struct {
	to           *packettrace.Pairs
	decompressed bool
}

func (r *recordsDescriber) describe(batches []byte) {
	for len(batches) > 0 && !r.to.Full() {
		batch, rest, err := kernel.SplitBatch(batches)
		if err != nil {
			return
		}
		batches = rest
		compressed := batch.Codec() != kernel.Uncompressed
		skip := compressed && r.decompressed
		r.decompressed = r.decompressed || compressed
		if skip || batch.EachRecordWithin(maxTracedRecords, r.add) != nil {
			r.to.Value("records_not_shown", batch.Count())
		}
	}
}

func (r *recordsDescriber) add(v *kernel.View) bool {
	describeRecord(r.to, v)
	return !r.to.Full()
}

func describeRecord(p *packettrace.Pairs, v *kernel.View) {
	if v.IsControl() {
		return
	}
	p.Group("record", func() {
		p.Bytes("key", v.Key)
		for headers := v.Headers(); ; {
			name, value, ok := headers.Next()
			if !ok {
				break
			}
			p.Bytes(string(name), value)
		}
		p.Bytes("value", v.Value)
	})
}
