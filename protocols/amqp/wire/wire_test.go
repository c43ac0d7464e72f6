package wire

import (
	"bytes"
	"encoding/hex"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// methodCases hold whole method frames as they are on the wire, read from the
// specification and checked against what RabbitMQ and its clients send.
var methodCases = []struct {
	name    string
	channel uint16
	method  Method
	wire    string // hexadecimal, blanks are ignored
}{
	{"connection.tune", 0, &ConnectionTune{ChannelMax: 2047, FrameMax: 131072, Heartbeat: 60},
		"01 0000 0000000c 000a001e 07ff 00020000 003c ce"},
	{"connection.open", 0, &ConnectionOpen{VirtualHost: "/"},
		"01 0000 00000008 000a0028 01 2f 00 00 ce"},
	{"connection.close", 0, &ConnectionClose{ReplyCode: 320, ReplyText: "bye", ClassID: 60, MethodID: 40},
		"01 0000 0000000e 000a0032 0140 03 627965 003c 0028 ce"},
	{"connection.start-ok", 0, &ConnectionStartOk{
		ClientProperties: Table{{Name: "product", Value: "x"}},
		Mechanism:        "PLAIN",
		Response:         "\x00guest\x00guest",
		Locale:           "en_US",
	},
		"01 0000 00000032 000a000b 0000000e 07 70726f64756374 53 00000001 78" +
			" 05 504c41494e 0000000c 00 6775657374 00 6775657374 05 656e5f5553 ce"},
	{"channel.open", 1, &ChannelOpen{}, "01 0001 00000005 0014000a 00 ce"},
	{"channel.open-ok", 1, &ChannelOpenOk{}, "01 0001 00000008 0014000b 00000000 ce"},
	{"channel.flow", 2, &ChannelFlow{Active: true}, "01 0002 00000005 00140014 01 ce"},
	{"exchange.declare", 1, &ExchangeDeclare{Exchange: "x", Type: "topic", Durable: true, Internal: true},
		"01 0001 00000013 0028000a 0000 01 78 05 746f706963 0a 00000000 ce"},
	{"exchange.unbind-ok", 1, &ExchangeUnbindOk{}, "01 0001 00000004 00280033 ce"},
	{"queue.declare", 1, &QueueDeclare{
		Queue:      "q",
		Passive:    true,
		AutoDelete: true,
		NoWait:     true,
		Arguments:  Table{{Name: "x", Value: int32(-1)}},
	},
		"01 0001 00000014 0032000a 0000 01 71 19 00000007 01 78 49 ffffffff ce"},
	{"queue.declare-ok", 1, &QueueDeclareOk{Queue: "q", MessageCount: 3, ConsumerCount: 2},
		"01 0001 0000000e 0032000b 01 71 00000003 00000002 ce"},
	{"queue.unbind", 1, &QueueUnbind{Queue: "q", Exchange: "e", RoutingKey: "k"},
		"01 0001 00000010 00320032 0000 01 71 01 65 01 6b 00000000 ce"},
	{"basic.qos", 1, &BasicQos{PrefetchCount: 10, Global: true}, "01 0001 0000000b 003c000a 00000000 000a 01 ce"},
	{"basic.consume", 1, &BasicConsume{Queue: "q", ConsumerTag: "t", NoAck: true, Exclusive: true},
		"01 0001 0000000f 003c0014 0000 01 71 01 74 06 00000000 ce"},
	{"basic.publish", 1, &BasicPublish{Exchange: "e", RoutingKey: "k", Mandatory: true},
		"01 0001 0000000b 003c0028 0000 01 65 01 6b 01 ce"},
	{"basic.deliver", 1, &BasicDeliver{ConsumerTag: "t", DeliveryTag: 7, Redelivered: true, Exchange: "e", RoutingKey: "k"},
		"01 0001 00000013 003c003c 01 74 0000000000000007 01 01 65 01 6b ce"},
	{"basic.get-ok", 1, &BasicGetOk{DeliveryTag: 1, Exchange: "", RoutingKey: "q", MessageCount: 5},
		"01 0001 00000014 003c0047 0000000000000001 00 00 01 71 00000005 ce"},
	{"basic.get-empty", 1, &BasicGetEmpty{}, "01 0001 00000005 003c0048 00 ce"},
	{"basic.ack", 1, &BasicAck{DeliveryTag: 258, Multiple: true}, "01 0001 0000000d 003c0050 0000000000000102 01 ce"},
	{"basic.nack", 65535, &BasicNack{DeliveryTag: 1, Requeue: true}, "01 ffff 0000000d 003c0078 0000000000000001 02 ce"},
	{"basic.return", 1, &BasicReturn{ReplyCode: 312, ReplyText: "NO_ROUTE", RoutingKey: "k"},
		"01 0001 00000012 003c0032 0138 08 4e4f5f524f555445 00 01 6b ce"},
	{"confirm.select", 1, &ConfirmSelect{NoWait: true}, "01 0001 00000005 0055000a 01 ce"},
	{"tx.rollback-ok", 1, &TxRollbackOk{}, "01 0001 00000004 005a001f ce"},
}

func unhex(t testing.TB, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestMethods(t *testing.T) {
	for _, tc := range methodCases {
		t.Run(tc.name, func(t *testing.T) {
			want := unhex(t, tc.wire)
			if got := AppendMethod(nil, tc.channel, tc.method); !bytes.Equal(got, want) {
				t.Errorf("encoded %x\nwant    %x", got, want)
			}

			fr, err := NewFrameReader(bytes.NewReader(want), 4096).Next()
			if err != nil || fr.Type != FrameMethod || fr.Channel != tc.channel {
				t.Fatalf("frame %v, %v", fr, err)
			}

			got, err := ReadMethod(fr.Payload)
			if err != nil || !reflect.DeepEqual(got, tc.method) {
				t.Errorf("decoded %+v, %v", got, err)
			}
			if got.ID().String() != tc.name {
				t.Errorf("named %v", got.ID())
			}
		})
	}
}

// Every method survives a round trip and is rejected with a missing or extra byte.
func TestMethodsAll(t *testing.T) {
	n := 0
	for class := range 100 {
		for method := range 130 {
			m := New(ID(class<<16 | method))
			if m == nil {
				continue
			}
			n++
			fill(reflect.ValueOf(m).Elem())
			payload := m.append(nil)
			got, err := ReadMethod(payload)

			if err != nil || !reflect.DeepEqual(got, m) {
				t.Errorf("%v: round trip = %+v, %v; want the original method", m.ID(), got, err)
			}

			for cut := 4; cut < len(payload); cut++ {
				if _, err := ReadMethod(payload[:cut]); !errors.Is(err, ErrSyntax) {
					t.Errorf("%v cut to %d: %v", m.ID(), cut, err)
				}
			}

			if _, err := ReadMethod(append(payload, 0)); !errors.Is(err, ErrSyntax) {
				t.Errorf("%v with a byte too many: %v", m.ID(), err)
			}
		}
	}

	if n != 66 {
		t.Errorf("%d methods", n)
	}
	if _, err := ReadMethod([]byte{0, 60, 0, 99}); !errors.Is(err, ErrUnknownMethod) || !strings.Contains(err.Error(), "60.99") {
		t.Errorf("unknown method: %v", err)
	}
	if _, err := ReadMethod([]byte{0, 60}); !errors.Is(err, ErrSyntax) {
		t.Errorf("half an id: %v", err)
	}
}

// fill gives every field a value.
func fill(v reflect.Value) {
	for i := range v.NumField() {
		switch f := v.Field(i); f.Kind() {
		case reflect.String:
			f.SetString("größe")
		case reflect.Bool:
			f.SetBool(i%2 == 0)
		case reflect.Slice:
			f.Set(reflect.ValueOf(Table{{Name: "k", Value: int64(5)}}))
		default:
			f.SetUint(uint64(i + 1))
		}
	}
}

func TestShortstr(t *testing.T) {
	long := strings.Repeat("a", 254) + "é"
	if got := fieldtable.AppendShortstr(nil, long); len(got) != 255 || got[0] != 254 {
		t.Errorf("cut to %d", got[0])
	}
	if got := fieldtable.AppendShortstr(nil, strings.Repeat("b", 255)); got[0] != 255 {
		t.Errorf("cut to %d", got[0])
	}

	m := &BasicConsumeOk{ConsumerTag: "\xff\xfe"}
	if _, err := ReadMethod(m.append(nil)); !errors.Is(err, ErrSyntax) {
		t.Errorf("bytes that are not UTF-8: %v", err)
	}
}

func TestAliased(t *testing.T) {
	payload := (&BasicPublish{Exchange: "e", RoutingKey: "key"}).append(nil)
	var m BasicPublish
	var d Decoder
	allocs := testing.AllocsPerRun(100, func() {
		if err := d.Decode(&m, payload); err != nil {
			t.Fatal(err)
		}
	})

	if allocs != 0 || m.RoutingKey != "key" {
		t.Errorf("%v allocations, %+v", allocs, m)
	}

	payload[len(payload)-2] = 'x'
	if m.RoutingKey != "kex" {
		t.Errorf("not aliased: %q", m.RoutingKey)
	}
}

func TestCodes(t *testing.T) {
	hard := map[Code]bool{
		ConnectionForced: true,
		FrameErrorCode:   true,
		SyntaxErrorCode:  true,
		CommandInvalid:   true,
		ChannelErrorCode: true,
		UnexpectedFrame:  true,
		ResourceError:    true,
		NotAllowed:       true,
		NotImplemented:   true,
		InternalError:    true,
		InvalidPath:      true,
	}
	for c := range codeNames {
		if c.Hard() != hard[c] {
			t.Errorf("%v: hard = %v", c, c.Hard())
		}
	}
	if Code(299).String() != "299" || NotFound.String() != "NOT_FOUND" {
		t.Error("Code.String: want the name of a known code and the number of an unknown one")
	}
}
