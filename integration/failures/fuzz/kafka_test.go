package fuzz

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
)

// fill gives every list of a request or method one element, and every name the value "q".
func fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for field, value := range v.Fields() {
			switch field.Name {
			case "Records":
				value.SetBytes(brokertest.BatchOf("a", "b"))
			case "MemberID", "InstanceID", "UnknownTags", "Arguments", "ReplicaAssignment":
			case "NumPartitions", "ReplicationFactor", "Acks", "MaxRecords":
				value.SetInt(1)
			case "MaxBytes", "PartitionMaxBytes", "SessionTimeoutMillis", "TransactionTimeoutMillis":
				value.SetInt(10_000)
			default:
				fill(value)
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.String:
		v.SetString("q")
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		if element, ok := v.Index(0).Addr().Interface().(interface{ Default() }); ok {
			element.Default()
		}
		fill(v.Index(0))
	}
}

func kafkaRequest(key, version int16) []byte {
	req := kmsg.RequestForKey(key)
	fill(reflect.ValueOf(req).Elem())
	req.SetVersion(version)
	return kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)[4:]
}

func FuzzKafkaHandlers(f *testing.F) {
	for key := range int16(kmsg.MaxKey + 1) {
		if req := kmsg.RequestForKey(key); req != nil && key != int16(kmsg.ControlledShutdown) {
			newest := req.MaxVersion()
			f.Add(bytes.Join([][]byte{kafkaRequest(key, newest/2), kafkaRequest(key, newest)}, separator))
		}
	}
	b := startBroker(f)
	createTopic := sized(kafkaRequest(int16(kmsg.Metadata), 1), 0)

	f.Fuzz(func(t *testing.T, input []byte) {
		stream := bytes.Clone(createTopic)
		for request := range bytes.SplitSeq(input, separator) {
			stream = append(stream, sized(request, 0)...)
		}
		exchange(t, b.Kafka, stream)
	})
}
