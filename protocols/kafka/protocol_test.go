package kafka

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/integration/support/cost"
	"github.com/trivium-mq/trivium/kernel"
)

// Every version of every supported API gets a response that decodes.
func TestEveryVersionIsAnswered(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	for key, a := range apis {
		if key == keySASLAuthenticate || key == keyProduce || key == keySASLHandshake {
			continue // these APIs have their own tests
		}
		for v := a.min; v <= a.max; v++ {
			p := dial(t, addr)
			req := kmsg.RequestForKey(key)
			req.SetVersion(v)
			ask[kmsg.Response](p, req)
			_ = p.nc.Close()
		}
	}
}

func TestApiVersions(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)

	for v := int16(0); v <= 4; v++ {
		req := kmsg.NewPtrApiVersionsRequest()
		req.Version = v
		if resp := ask[*kmsg.ApiVersionsResponse](p, req); resp.ErrorCode != 0 || len(resp.ApiKeys) != len(apis) {
			t.Errorf("version %d: error %d, %d keys", v, resp.ErrorCode, len(resp.ApiKeys))
		}
	}

	// A newer version gets a v0 response, regardless of its body (KIP-511).
	newer := kmsg.NewPtrApiVersionsRequest()
	newer.Version = 5
	correlation := p.send(newer)
	old := kmsg.NewPtrApiVersionsResponse()
	p.receive(correlation, old)

	if old.ErrorCode != kerr.UnsupportedVersion.Code {
		t.Errorf("error %d, want 35", old.ErrorCode)
	}

	ranges := map[int16][2]int16{}
	for _, k := range old.ApiKeys {
		ranges[k.ApiKey] = [2]int16{k.MinVersion, k.MaxVersion}
	}
	for key, want := range map[int16][2]int16{
		0:  {0, 13},
		1:  {4, 18},
		3:  {0, 13},
		11: {0, 9},
		17: {0, 1},
		18: {0, 4},
		22: {0, 5},
	} {
		if ranges[key] != want {
			t.Errorf("key %d: range %v, want %v", key, ranges[key], want)
		}
	}
}

// A malformed frame closes the connection without a response and without allocating
// the claimed size.
func TestHostileFrames(t *testing.T) {
	frame := func(key, version int16, body ...byte) []byte {
		b := binary.BigEndian.AppendUint32(nil, uint32(len(body)+10))
		b = binary.BigEndian.AppendUint16(b, uint16(key))
		b = binary.BigEndian.AppendUint16(b, uint16(version))
		b = append(b, 0, 0, 0, 1, 0xff, 0xff) // correlation, null client id
		return append(b, body...)
	}
	addr, _ := start(t, newFake(), nil)
	for name, b := range map[string][]byte{
		"size 0":                     {0, 0, 0, 0},
		"size -1":                    {0xff, 0xff, 0xff, 0xff},
		"size beyond the limit":      {0x7f, 0xff, 0xff, 0xff},
		"no room for a header":       {0, 0, 0, 3, 0, 3, 0},
		"client id longer than all":  {0, 0, 0, 10, 0, 3, 0, 0, 0, 0, 0, 1, 0x7f, 0xff},
		"unknown key":                frame(999, 0),
		"negative key":               frame(-1, 0),
		"unserved key":               frame(24, 0),
		"version too high":           frame(3, 99),
		"version too low":            frame(0, 2),
		"negative version":           frame(18, -1),
		"array of 2^31-1":            frame(3, 0, 0x7f, 0xff, 0xff, 0xff),
		"array of 2^28 in 40 bytes":  frame(3, 0, append([]byte{0x10, 0, 0, 0}, make([]byte, 40)...)...),
		"string length -5":           frame(3, 0, 0, 0, 0, 1, 0xff, 0xfb),
		"truncated varint":           frame(3, 9, 0, 0xff, 0xff),
		"cut body":                   frame(1, 11, 0, 0),
		"endless tags in the header": frame(3, 9, 0xff, 0xff, 0xff, 0xff, 0x0f),
	} {
		t.Run(name, func(t *testing.T) {
			p := dial(t, addr)
			p.write(b)
			p.wantClosed()
		})
	}
}

func TestUnsupportedAPIGetsAnErrorIfItsResponseHasOne(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)

	for _, version := range []int16{1, 3} { // the second is flexible
		req := kmsg.NewPtrDescribeDelegationTokenRequest()
		req.Version = version
		if got := ask[*kmsg.DescribeDelegationTokenResponse](p, req).ErrorCode; got != kerr.UnsupportedVersion.Code {
			t.Errorf("version %d: got error code %d, want UNSUPPORTED_VERSION", version, got)
		}
	}

	p.send(kmsg.NewPtrAlterReplicaLogDirsRequest()) // only its partitions have error codes
	p.wantClosed()
}

// A large first request is accepted only if anonymous access is allowed.
func TestLargeFirstRequest(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)

	dial(t, addr).createTopic("t", 1)
	large := produceRequest(9, "t", [16]byte{}, -1, makeBatch(strings.Repeat("x", 900<<10)))
	if got := ask[*kmsg.ProduceResponse](dial(t, addr), large).Topics[0].Partitions[0]; got.ErrorCode != 0 {
		t.Errorf("produce: %v", kerr.ErrorForCode(got.ErrorCode))
	}

	private := newFake()
	private.closed = true
	addr, _ = start(t, private, nil)
	p := dial(t, addr)
	p.write(binary.BigEndian.AppendUint32(nil, maxPreAuthFrame+1)) // refused on its size alone
	p.wantClosed()
}

func TestUnknownTagsAreSkipped(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)
	req := kmsg.NewPtrMetadataRequest()

	req.Version = 12
	req.UnknownTags.Set(77, []byte("from the future"))
	resp := ask[*kmsg.MetadataResponse](p, req)
	if len(resp.Brokers) != 1 || *resp.ClusterID != "test-cluster" || resp.ControllerID != 3 {
		t.Errorf("unexpected response %+v", resp)
	}

	host, port := resp.Brokers[0].Host, resp.Brokers[0].Port
	if got := fmt.Sprintf("%s:%d", host, port); got != addr {
		t.Errorf("advertised %s, connected to %s", got, addr)
	}
}

func TestAdvertise(t *testing.T) {
	addr, _ := start(t, newFake(), func(c *Config) { c.Advertise = "kafka.example:19092" })
	p := dial(t, addr)

	resp := ask[*kmsg.MetadataResponse](p, kmsg.NewPtrMetadataRequest())
	if b := resp.Brokers[0]; b.Host != "kafka.example" || b.Port != 19092 {
		t.Errorf("advertised %s:%d", b.Host, b.Port)
	}

	for _, bad := range []string{"0.0.0.0:9092", "[::]:9092", ":9092", "host", "host:0", "host:99999"} {
		if _, err := newServer(newFake().node(), Config{Advertise: bad}); err == nil {
			t.Errorf("%q may be advertised", bad)
		}
	}
}

// Responses keep request order even if a later one is ready first.
func TestPipelining(t *testing.T) {
	n := newFake()
	n.hold = make(chan struct{})
	addr, _ := start(t, n, nil)
	p := dial(t, addr)
	p.createTopic("t", 1)
	var sent []int32
	for i := range 3 {
		sent = append(sent, p.send(produceRequest(9, "t", [16]byte{}, -1, makeBatch(fmt.Sprint(i)))))
	}
	meta := p.send(kmsg.NewPtrMetadataRequest())
	close(n.hold) // only now does any produce complete
	for _, correlation := range sent {
		resp := kmsg.NewPtrProduceResponse()
		resp.Version = 9
		p.receive(correlation, resp)
		if code := resp.Topics[0].Partitions[0].ErrorCode; code != 0 {
			t.Errorf("produce: %v", kerr.ErrorForCode(code))
		}
	}
	p.receive(meta, kmsg.NewPtrMetadataResponse())
}

func TestSASL(t *testing.T) {
	n := newFake()
	n.closed = true
	addr, _ := start(t, n, nil)
	handshake := func(p *peer, version int16, mechanism string) *kmsg.SASLHandshakeResponse {
		req := kmsg.NewPtrSASLHandshakeRequest()
		req.Version, req.Mechanism = version, mechanism
		return ask[*kmsg.SASLHandshakeResponse](p, req)
	}

	authenticate := func(p *peer, msg string) *kmsg.SASLAuthenticateResponse {
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.Version, req.SASLAuthBytes = 2, []byte(msg)
		return ask[*kmsg.SASLAuthenticateResponse](p, req)
	}

	t.Run("anonymous access refused", func(t *testing.T) {
		p := dial(t, addr)
		ask[*kmsg.ApiVersionsResponse](p, kmsg.NewPtrApiVersionsRequest())
		p.send(kmsg.NewPtrMetadataRequest())
		p.wantClosed()
	})

	t.Run("plain", func(t *testing.T) {
		p := dial(t, addr)
		if resp := handshake(p, 1, "SCRAM-SHA-1"); resp.ErrorCode != kerr.UnsupportedSaslMechanism.Code ||
			!slices.Equal(resp.SupportedMechanisms, []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"}) {
			t.Errorf("unexpected response %+v", resp)
		}
		if resp := authenticate(p, "\x00guest\x00guest"); resp.ErrorCode != kerr.IllegalSaslState.Code {
			t.Errorf("without a mechanism: error %d", resp.ErrorCode)
		}
		if resp := handshake(p, 1, "PLAIN"); resp.ErrorCode != 0 ||
			!slices.Equal(resp.SupportedMechanisms, []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"}) {
			t.Errorf("unexpected response %+v", resp)
		}
		if resp := authenticate(p, "\x00guest\x00guest"); resp.ErrorCode != 0 {
			t.Fatalf("error %d", resp.ErrorCode)
		}

		ask[*kmsg.MetadataResponse](p, kmsg.NewPtrMetadataRequest())
		if resp := handshake(p, 1, "PLAIN"); resp.ErrorCode != kerr.IllegalSaslState.Code {
			t.Errorf("a second time: error %d", resp.ErrorCode)
		}
	})

	for name, msg := range map[string]string{
		"wrong password":         "\x00guest\x00wrong",
		"other authorization id": "root\x00guest\x00guest",
		"malformed":              "guest",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := dial(t, addr)

			handshake(p, 1, "PLAIN")
			if resp := authenticate(p, msg); resp.ErrorCode != kerr.SaslAuthenticationFailed.Code {
				t.Errorf("error %d", resp.ErrorCode)
			}
			p.wantClosed()
			if n.counters.Refused.Load() == 0 {
				t.Error("the refused login is not counted")
			}
		})
	}

	t.Run("another request during the exchange", func(t *testing.T) {
		addr, _ := start(t, newFake(), nil) // which admits anonymous peers
		p := dial(t, addr)
		handshake(p, 1, "PLAIN")
		p.send(kmsg.NewPtrMetadataRequest())
		p.wantClosed()
	})

	t.Run("bare", func(t *testing.T) {
		p := dial(t, addr)
		handshake(p, 0, "PLAIN")
		msg := "\x00guest\x00guest"
		p.write(append(binary.BigEndian.AppendUint32(nil, uint32(len(msg))), msg...))
		if b := p.frame(); len(b) != 0 {
			t.Errorf("answered %q", b)
		}
		ask[*kmsg.MetadataResponse](p, kmsg.NewPtrMetadataRequest())
	})
}

// The frame buffer grows with the bytes received, not with the claimed size.
func TestFrameBufferGrowsIncrementally(t *testing.T) {
	always := func(int) bool { return true }
	r := frameReader{bodies: bytes.NewReader(make([]byte, 100_000)), retain: always}
	if _, err := r.body(maxFrame); err == nil {
		t.Fatal("a cut frame was read")
	}

	body := make([]byte, 300_000)
	for i := range body {
		body[i] = byte(i)
	}
	r = frameReader{bodies: bytes.NewReader(body), retain: always}
	got, err := r.body(len(body))

	if err != nil || !bytes.Equal(got, body) || cap(got) > len(body) {
		t.Errorf("read %d bytes in %d, error %v", len(got), cap(got), err)
	}

	r = frameReader{bodies: bytes.NewReader(nil)}
	if _, err := r.body(maxFrame); err == nil || cap(r.buf) > firstChunk {
		t.Errorf("error %v; %d bytes kept for a claim", err, cap(r.buf))
	}
}

func TestFrameBeyondTheRetainedBufferNeedsAReservation(t *testing.T) {
	const size, granted = 300_000, 2 * firstChunk
	reserved := 0
	r := frameReader{
		bodies: bytes.NewReader(make([]byte, size)),
		retain: func(n int) bool { return n <= granted },
		allocate: func(_, n int) error {
			reserved = n
			return nil
		},
	}

	got, err := r.body(size)

	if err != nil || len(got) != size || reserved != size || cap(r.buf) != granted {
		t.Errorf("got %d bytes, error %v, %d reserved and %d retained; want %d read and reserved, and %d retained",
			len(got), err, reserved, cap(r.buf), size, granted)
	}
}

// Connections share the buffers of large frames. Each frame must be intact until its release, and within its reservation.
func TestLargeFramesOfSeveralConnectionsStayApart(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var readers [3]frameReader
		var sent, held [3][]byte

		for step := range 10 {
			i := rapid.IntRange(0, len(readers)-1).Draw(t, "connection")
			if !bytes.Equal(held[i], sent[i]) {
				t.Fatalf("a frame of %d bytes has changed before its release", len(sent[i]))
			}
			r := &readers[i]
			r.release()

			size := rapid.IntRange(maxRetainedBuffer/2, 2*maxRetainedBuffer).Draw(t, "size")
			sent[i] = bytes.Repeat([]byte{byte(step)}, size)
			reserved := 0
			r.bodies = bytes.NewReader(sent[i])
			r.retain = func(int) bool { return true }
			r.allocate = func(_, n int) error {
				reserved = n
				return nil
			}

			var err error
			if held[i], err = r.body(size); err != nil {
				t.Fatal(err)
			}
			if size > maxRetainedBuffer && reserved != size {
				t.Fatalf("reserved bytes: got %d, want %d", reserved, size)
			}
		}
	})
}

// With low disk space producers get a retriable error with the reason.
func TestLowDisk(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, nil)
	p := dial(t, addr)

	p.createTopic("t", 1)
	for _, c := range []struct {
		err  *kernel.Error
		want int16
	}{
		{kernel.NewError(kernel.CodeLimit, "the disk is low"), kerr.KafkaStorageError.Code},
		{kernel.NewError(kernel.CodeUnavailable, "no leader"), kerr.NotLeaderForPartition.Code},
	} {
		n.refuse = c.err
		r := p.produce("t", makeBatch("x"))
		if r.ErrorCode != c.want || r.ErrorMessage == nil || *r.ErrorMessage != c.err.Error() || r.BaseOffset != -1 {
			t.Errorf("%v: answered %+v", c.err, r)
		}
	}

	n.refuse = nil
	if r := p.produce("t", makeBatch("x")); r.ErrorCode != 0 || r.BaseOffset != 0 {
		t.Errorf("afterwards: %+v", r)
	}
}

// checkProduce returns the error of decodedSize for the body of a flexible or older Produce request.
func checkProduce(version int16, body []byte) error {
	if version >= 9 {
		body = append([]byte{0}, body...) // the header's tagged fields
	}
	_, err := decodedSize(header{key: keyProduce, version: version, frameSize: len(body)}, body)
	return err
}

func TestProduceArraysAreBounded(t *testing.T) {
	for v := int16(3); v <= 13; v++ {
		good := produceRequest(v, "t", [16]byte{1}, -1, makeBatch("x"))
		if err := checkProduce(v, good.AppendTo(nil)); err != nil {
			t.Errorf("version %d: %v", v, err)
		}
	}

	many := kmsg.NewPtrProduceRequest()
	many.Version = 9
	many.Topics = make([]kmsg.ProduceRequestTopic, maxProduceParts+1)
	if err := checkProduce(9, many.AppendTo(nil)); err == nil {
		t.Error("too many topics were accepted")
	}

	many.Topics = many.Topics[:1]
	many.Topics[0].Partitions = make([]kmsg.ProduceRequestTopicPartition, maxProduceParts)
	if err := checkProduce(9, many.AppendTo(nil)); err == nil {
		t.Error("too many partitions were accepted")
	}
}

// Each unknown tag becomes an entry of a map, and no memory is reserved for those of a Produce request.
func TestProduceWithTooManyTagsIsRefused(t *testing.T) {
	req := kmsg.ProduceRequest{Version: 9}
	for key := range uint32(maxProduceParts + 1) {
		req.UnknownTags.Set(key, nil)
	}
	if err := checkProduce(9, req.AppendTo(nil)); err == nil {
		t.Error("got no error, want one")
	}
}

func FuzzHeader(f *testing.F) {
	f.Add([]byte{0, 18, 0, 3, 0, 0, 0, 1, 0, 1, 'x', 0})
	f.Add([]byte{0, 0, 0, 9, 0, 0, 0, 1, 0xff, 0xff, 0})
	for key, a := range apis {
		for _, v := range []int16{a.min, a.max} {
			req := kmsg.RequestForKey(key)
			req.SetVersion(v)
			f.Add(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)[4:])
		}
	}

	f.Fuzz(func(t *testing.T, frame []byte) {
		h, rest, err := parseHeader(frame)
		if err != nil {
			return
		}
		a, ok := apis[h.key]
		if !ok || h.version < a.min || h.version > a.max {
			return
		}
		cost.Check(t, len(frame), 256, func() { _, _ = decode(h, rest) })

		h.frameSize = min(smallFrame+1, frameLimit(h.key)) // so that a group request is walked
		if _, refusal := decodedSize(h, rest); refusal != nil {
			if _, err := decode(h, rest); err == nil {
				t.Fatalf("%x decodes and was refused: %v", rest, refusal)
			}
		}
	})
}
