package kernel

import (
	"strconv"
	"strings"
	"time"
)

// A publish to the MQTT topic $delayed/SECONDS/TOPIC is a publish to TOPIC that takes place SECONDS later, as in EMQX.
const (
	DelayedPrefix = "$delayed/"
	// MaxDelayedSeconds is the largest SECONDS. It is EMQX's limit.
	MaxDelayedSeconds = 4_294_967
)

// CutDelay returns the topic and the delay of a publish to an MQTT topic name. A name without DelayedPrefix is returned
// as it is. retain is the retain flag of the publish. With an error, which is CodeInvalidName, the name is returned too.
func CutDelay(name string, retain bool) (topic string, delay time.Duration, err error) {
	rest, ok := strings.CutPrefix(name, DelayedPrefix)
	if !ok {
		return name, 0, nil
	}

	number, topic, _ := strings.Cut(rest, "/")
	seconds, err := strconv.ParseUint(number, 10, 32)
	switch {
	case err != nil || seconds > MaxDelayedSeconds:
		err = Errorf(CodeInvalidName, "topic", name, "in $delayed/SECONDS/TOPIC, SECONDS must be a whole number from 0 to %d",
			MaxDelayedSeconds)
	case topic == "" || topic[0] == '$':
		err = Errorf(CodeInvalidName, "topic", name, "in $delayed/SECONDS/TOPIC, TOPIC must not be empty or begin with $")
	case retain: // it could replace a newer retained message
		err = Errorf(CodeInvalidName, "topic", name, "a delayed publish cannot be retained")
	default:
		return topic, time.Duration(seconds) * time.Second, nil
	}
	return name, 0, err
}
