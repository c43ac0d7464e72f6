package queuesettings

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func define(name string, value any) []kernel.Argument {
	return []kernel.Argument{{Name: name, Value: value}}
}

func TestResolveSetsTypeAndRetention(t *testing.T) {
	d := Declaration{Name: "q", Durable: true, Arguments: define("x-retention", int32(5000))}
	if err := d.Resolve("/", kernel.Quorum); err != nil {
		t.Fatal(err)
	}
	r, _, _ := DeclaredRetention(&kernel.Queue{Arguments: d.Arguments})
	if d.Type != kernel.Quorum || r.Millis() != 5000 {
		t.Errorf("declaration = %+v, want a quorum queue with 5 s retention", d)
	}

	d = Declaration{Name: "q", Arguments: define("x-max-length", "ten")}
	if err := d.Resolve("/", kernel.Classic); kernel.CodeOf(err) != kernel.CodePrecondition {
		t.Errorf("wrongly typed argument: error %v, want CodePrecondition", err)
	}
}

func TestEverySettingHasTheChecksForItsUses(t *testing.T) {
	for _, s := range table {
		if !s.is(policyOnly) && s.Type.CheckArgument == nil {
			t.Errorf("%s is an argument without a check", s.Name)
		}
		if (s.is(byPolicy) && !s.is(hint) || s.Kafka != nil) && s.Type.CheckPolicy == nil {
			t.Errorf("%s is a policy key or Kafka config without a check", s.Name)
		}
	}
}

func TestDeduplicationWindowIsMilliseconds(t *testing.T) {
	for _, tc := range []struct {
		name string
		v    any
		want string // the reason in the error
	}{
		{"q", int32(0), ""},
		{"q", int64(60_000), ""},
		{"q", int32(-1), "{value_negative,-1}"},
		{"q", int64(MaxTTL + 1), "{value_too_large,315360000001}"},
		{"q", "5m", "\"expected integer, got longstr\""},
		{"$share/g/q", int32(1), "not valid for a share address; set it on the queue that owns the topic"},
	} {
		spec := Declaration{Name: tc.name, Durable: true, Arguments: define("x-deduplication-window", tc.v)}
		err := spec.Resolve("/", kernel.Classic)
		if tc.want == "" {
			if err != nil || len(spec.Arguments) != 1 {
				t.Errorf("window %v: error %v, spec %+v; want one stored argument", tc.v, err, spec)
			}
			continue
		}

		want := "invalid arg 'x-deduplication-window' for queue '" + tc.name + "' in vhost '/': " + tc.want
		if kernel.CodeOf(err) != kernel.CodePrecondition || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("window %v: error %v, want CodePrecondition with the reason", tc.v, err)
		}
	}
}
