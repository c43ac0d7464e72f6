package command

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// Day is the unit d of durations.
const Day = 24 * time.Hour

// durationValue is a duration flag that also accepts days, such as 7d. The duration flags of pflag do not.
type durationValue time.Duration

// DurationVar defines a flag for a duration such as 90s, 1h or 7d.
func DurationVar(f *pflag.FlagSet, p *time.Duration, name string, value time.Duration, help string) {
	*p = value
	f.Var((*durationValue)(p), name, help)
}

func (d *durationValue) Type() string   { return "duration" }
func (d *durationValue) String() string { return FormatDuration(time.Duration(*d)) }

func (d *durationValue) Set(text string) error {
	parsed, err := kernel.ParseDuration(text)
	if err != nil {
		return fmt.Errorf("%q is not a duration such as 90s, 1h or 7d", text)
	}
	*d = durationValue(parsed)
	return nil
}

// FormatDuration returns d in its largest unit and the next, such as 7d, 1h30m or 2.5s.
func FormatDuration(d time.Duration) string {
	for _, u := range []struct {
		large, small         time.Duration
		largeName, smallName string
	}{{Day, time.Hour, "d", "h"}, {time.Hour, time.Minute, "h", "m"}, {time.Minute, time.Second, "m", "s"}} {
		if d < u.large {
			continue
		}

		text := fmt.Sprintf("%d%s", d/u.large, u.largeName)
		if rest := d % u.large / u.small; rest > 0 {
			text += fmt.Sprintf("%d%s", rest, u.smallName)
		}
		return text
	}

	switch {
	case d == 0:
		return "0"
	case d >= time.Second:
		d = d.Truncate(100 * time.Millisecond)
	}
	return d.String()
}

// ParseTime returns a time in RFC 3339 format. text is either such a time, or an age such as 2h, which is subtracted
// from now.
func ParseTime(text string, now time.Time) (_ string, ok bool) {
	if age, err := kernel.ParseDuration(text); err == nil {
		return now.Add(-age).Format(time.RFC3339Nano), true
	}
	_, err := time.Parse(time.RFC3339, text)
	return text, err == nil
}

// settingUnit returns the time unit of an argument, header, policy key, shovel key or Kafka setting that the broker
// takes as a number. It returns 0 if the named setting is not a duration.
func settingUnit(name string) time.Duration {
	key := strings.TrimPrefix(name, queuesettings.ArgumentPrefix)
	switch {
	case queuesettings.UnitOf(key) == queuesettings.UnitMilliseconds,
		name == kernel.HeaderDelay, strings.HasSuffix(name, ".ms"):
		return time.Millisecond
	case key == "reconnect-delay":
		return time.Second
	}
	return 0
}

// ConvertDuration converts a duration such as 1h to the number that the broker expects for the named setting. It rounds
// up so that a short duration does not become 0, which has a special meaning.
func ConvertDuration(name, value string) (number string, ok bool) {
	unit := settingUnit(name)
	d, err := kernel.ParseDuration(value)
	if unit == 0 || err != nil || d < 0 {
		return "", false
	}

	n := d / unit
	if d%unit > 0 {
		n++
	}
	return fmt.Sprint(int64(n)), true
}

// ConvertHeader returns the value to send for a header. Only x-delay is converted, because the broker does not
// read the other headers as durations.
func ConvertHeader(name, value string) string {
	if number, ok := ConvertDuration(name, value); ok && name == kernel.HeaderDelay {
		return number
	}
	return value
}

// ConvertAge rewrites a duration such as 7d for the settings that the API takes in the syntax of RabbitMQ's x-max-age,
// such as 7D. A value that the API already accepts is not converted, because a later declaration of the same queue must
// repeat the value exactly.
func ConvertAge(name, value string) (age string, ok bool) {
	_, accepted := kernel.ParseAge(value)
	switch strings.TrimPrefix(name, queuesettings.ArgumentPrefix) {
	case queuesettings.MaxAge, queuesettings.StartOffset:
	case queuesettings.Retention:
		_, err := time.ParseDuration(value)
		accepted = accepted || err == nil
	default:
		return "", false
	}

	d, err := kernel.ParseDuration(value)
	switch {
	case accepted || err != nil || d <= 0:
		return "", false
	case d%Day == 0:
		return fmt.Sprintf("%dD", d/Day), true
	}
	return fmt.Sprintf("%ds", (d-1)/time.Second+1), true
}

// ConvertDurations applies ConvertDuration and ConvertAge to the strings among the values.
func ConvertDurations(settings map[string]any) {
	for name, value := range settings {
		text, _ := value.(string)
		if number, ok := ConvertDuration(name, text); ok {
			settings[name] = json.Number(number)
		} else if age, ok := ConvertAge(name, text); ok {
			settings[name] = age
		}
	}
}

// TimeFlag returns the value of a flag as an RFC 3339 time, or "" if it is empty.
func TimeFlag(name, text string, now time.Time) (string, error) {
	if text == "" {
		return "", nil
	}
	at, ok := ParseTime(text, now)
	if !ok {
		return "", Usagef("--%s must be a time such as 2026-01-31T12:00:00Z or an age such as 2h, not %q", name, text)
	}
	return at, nil
}
