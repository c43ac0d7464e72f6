package publish

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

// withTopicCodec returns a Kafka batch as a topic stores it. If the topic's compression.type names a codec, a batch that its
// producer has not compressed gets that codec, as in Kafka. The result is batch itself, or a copy.
func withTopicCodec(batch []byte, config kernel.TopicConfig) []byte {
	codec := config.Codec()
	if codec == record.None || record.BatchCodec(batch) != record.None {
		return batch
	}

	compressor := compressors.Get().(*record.Filter)
	defer compressors.Put(compressor)
	return compressor.CompressChecked(batch, codec)
}
