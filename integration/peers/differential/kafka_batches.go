package differential

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// batchForm changes a batch into a form that some library might send.
type batchForm func(r *kafkaRun, b *kmsg.RecordBatch)

// batchForms holds forms that Kafka stores, and forms that it refuses because its consumer could not read them.
var batchForms = map[string]batchForm{
	"leader epoch 0":        func(_ *kafkaRun, b *kmsg.RecordBatch) { b.PartitionLeaderEpoch = 0 },
	"highest timestamp 0":   func(_ *kafkaRun, b *kmsg.RecordBatch) { b.MaxTimestamp = 0 },
	"epoch and sequence 0":  func(_ *kafkaRun, b *kmsg.RecordBatch) { b.ProducerEpoch, b.FirstSequence = 0, 0 },
	"delete horizon":        func(_ *kafkaRun, b *kmsg.RecordBatch) { b.Attributes = 1 << 6 },
	"unused attribute bits": func(_ *kafkaRun, b *kmsg.RecordBatch) { b.Attributes = -1 << 7 },

	"gzip": compressed(kgo.CodecGzip, (*kafkaRun).gzipMember),
	"padded gzip": compressed(kgo.CodecGzip, func(r *kafkaRun, data []byte) []byte {
		return append(r.gzipMember(data), make([]byte, 8)...)
	}),
	"two gzip members": compressed(kgo.CodecGzip, inTwoParts((*kafkaRun).gzipMember)),

	"snappy":           compressed(kgo.CodecSnappy, func(_ *kafkaRun, data []byte) []byte { return s2.EncodeSnappy(nil, data) }),
	"framed snappy":    compressed(kgo.CodecSnappy, framedSnappy(1)),
	"snappy framing 0": compressed(kgo.CodecSnappy, framedSnappy(0)),

	"lz4":                compressed(kgo.CodecLz4, lz4Frame()),
	"lz4 with checksums": compressed(kgo.CodecLz4, lz4Frame(lz4.BlockChecksumOption(true), lz4.ChecksumOption(true))),
	"legacy lz4":         compressed(kgo.CodecLz4, lz4Frame(lz4.LegacyOption(true))),
	"two lz4 frames":     compressed(kgo.CodecLz4, inTwoParts(lz4Frame())),
	"linked lz4 blocks":  compressed(kgo.CodecLz4, rawLz4Frame("\x40\x40\xc0", "\x00\x00\x00\x00")),
	"lz4 without an end": compressed(kgo.CodecLz4, rawLz4Frame("\x60\x40\x82", "")),

	"zstd of level 19": compressed(kgo.CodecZstd, rawZstdFrame(23)),
	"zstd of level 22": compressed(kgo.CodecZstd, rawZstdFrame(27)),
	"zstd of 256 MiB":  compressed(kgo.CodecZstd, rawZstdFrame(28)),
	"two zstd frames":  compressed(kgo.CodecZstd, inTwoParts(rawZstdFrame(25))),
	"skippable zstd frame": compressed(kgo.CodecZstd, func(r *kafkaRun, data []byte) []byte {
		return append([]byte("\x50\x2a\x4d\x18\x00\x00\x00\x00"), rawZstdFrame(20)(r, data)...)
	}),
}

type compressor func(r *kafkaRun, data []byte) []byte

func compressed(codec kgo.CompressionCodecType, compress compressor) batchForm {
	return func(r *kafkaRun, b *kmsg.RecordBatch) {
		b.Attributes = int16(codec)
		b.Records = compress(r, b.Records)
	}
}

func inTwoParts(compress compressor) compressor {
	return func(r *kafkaRun, data []byte) []byte { return append(compress(r, data[:3]), compress(r, data[3:])...) }
}

func (r *kafkaRun) writeAll(w io.WriteCloser, data []byte) {
	_, err := w.Write(data)
	harness.Must(r.t, errors.Join(err, w.Close()))
}

func (r *kafkaRun) gzipMember(data []byte) []byte {
	var out bytes.Buffer
	r.writeAll(gzip.NewWriter(&out), data)
	return out.Bytes()
}

func framedSnappy(version byte) compressor {
	return func(_ *kafkaRun, data []byte) []byte {
		header := append([]byte("\x82SNAPPY\x00"), 0, 0, 0, version, 0, 0, 0, version)
		block := s2.EncodeSnappy(nil, data)
		return append(binary.BigEndian.AppendUint32(header, uint32(len(block))), block...)
	}
}

func lz4Frame(options ...lz4.Option) compressor {
	return func(r *kafkaRun, data []byte) []byte {
		var out bytes.Buffer
		w := lz4.NewWriter(&out)
		harness.Must(r.t, w.Apply(append([]lz4.Option{lz4.BlockSizeOption(lz4.Block64Kb)}, options...)...))
		r.writeAll(w, data)
		return out.Bytes()
	}
}

// rawLz4Frame writes one uncompressed block between a frame descriptor and an end mark.
func rawLz4Frame(descriptor, end string) compressor {
	return func(_ *kafkaRun, data []byte) []byte {
		frame := binary.LittleEndian.AppendUint32([]byte("\x04\x22\x4d\x18"+descriptor), uint32(len(data))|1<<31)
		return slices.Concat(frame, data, []byte(end))
	}
}

// rawZstdFrame writes one uncompressed block in a frame with a window of 2^exponent bytes.
func rawZstdFrame(exponent byte) compressor {
	return func(_ *kafkaRun, data []byte) []byte {
		lastBlock := binary.LittleEndian.AppendUint32(nil, uint32(len(data))<<3|1)[:3]
		return slices.Concat([]byte("\x28\xb5\x2f\xfd\x00"), []byte{(exponent - 10) << 3}, lastBlock, data)
	}
}

func (r *kafkaRun) produceOddBatch() {
	r.produceInForm(oneOf(r, slices.Sorted(maps.Keys(batchForms))...))
}

// produceInForm notes only whether the batch is stored, because Kafka reports most faults of a codec as an unknown error.
func (r *kafkaRun) produceInForm(name string) {
	var b kmsg.RecordBatch
	harness.Must(r.t, b.ReadFrom(r.encodeBatch(plainProducer(), -1, r.records())))
	batchForms[name](r, &b)

	code, _ := r.sendBatch(plainProducer(), r.partition(), withChecksum(&b))
	r.note("produce %s -> stored=%t", name, code == noError)
}
