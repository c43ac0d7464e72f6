package kafka

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// The durations are examples from the documentation of java.time.Duration.parse.
func TestParseOffsetResetByDuration(t *testing.T) {
	const now = 1 << 40
	for value, want := range map[string]int64{
		"PT20.345S":              20345,
		"PT15M":                  900000,
		"P2D":                    172800000,
		"P2DT3H4M":               183840000,
		"P99999999999999999999D": now,
	} {
		if got, ok := parseOffsetReset("by_duration:"+value, now); !ok || now-got.Value != want {
			t.Errorf("%s is %d ms ago (valid: %v), want %d", value, now-got.Value, ok, want)
		}
	}
	for _, value := range []string{
		"", "none", "PT1H", "by_duration:", "by_duration:P", "by_duration:P1DT", "by_duration:PT-6H", "by_duration:P1M",
	} {
		if _, ok := parseOffsetReset(value, now); ok {
			t.Errorf("%q was accepted", value)
		}
	}
}

func TestShareMembersExpire(t *testing.T) {
	s := shareMembers{accounts: account.NewLedger()}
	key, now := coordinator.Key{Group: "g"}, time.Now()
	epoch, _ := s.put(key, shareMember{id: "m", expires: now.Add(time.Minute)}, true, now)
	if _, err := s.member(key, "m", epoch, now.Add(time.Minute)); err != nil {
		t.Errorf("at the session timeout: got %v, want the member", err)
	}

	if _, err := s.member(key, "m", epoch, now.Add(2*time.Minute)); err != kerr.UnknownMemberID {
		t.Errorf("after the session timeout: got %v, want UNKNOWN_MEMBER_ID", err)
	}
	if len(s.groups) != 0 || s.accounts.Of(key.Tenant).Held(account.Groups) != 0 {
		t.Errorf("%d groups and %d bytes are left, want none", len(s.groups), s.accounts.Of(key.Tenant).Held(account.Groups))
	}
}
