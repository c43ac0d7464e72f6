package remote

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// foundCopy is one stored copy of a message in a response of the find API.
type foundCopy struct {
	api.FoundCopy

	row json.RawMessage
}

// kindTitles names the kinds of places and groups that are not shown as they are in the API.
var kindTitles = map[string]string{
	"subscription": "shared MQTT subscription",
	"sessions":     "MQTT sessions",
	"delayed":      "delayed exchange",
	"scheduled":    "scheduled for",
	"share":        "share group",
	"kafka":        "Kafka group",
	"replay":       "stream consumer",
	"session":      "MQTT session",
}

// placeText returns the kind and the name of a place or group.
func placeText(kind, name string) string {
	title := cmp.Or(kindTitles[kind], kind)
	switch {
	case name == "":
		return title
	case kind == "sessions":
		return title + " on " + command.Cell(name)
	}
	return title + " " + command.Cell(name)
}

func compareArrival(a, b foundCopy) int { return cmp.Compare(a.Arrived, b.Arrived) }

func localTime(ms int64) string { return time.UnixMilli(ms).Format("2006-01-02 15:04:05.000") }

// printCopies prints a paragraph for each copy. isWhole says that the search would have found every dead letter of them.
func printCopies(w io.Writer, copies []foundCopy, isWhole bool) error {
	var b strings.Builder
	if len(copies) == 0 {
		b.WriteString("No copy found. Messages that retention has deleted cannot be found, nor those that you may not read.\n")
	}
	for i := range copies {
		c := &copies[i]
		if i > 0 {
			b.WriteByte('\n')
		}
		fmt.Fprintf(&b, "%s  %v", localTime(c.Arrived), placeText(c.Kind, c.Name))
		if c.Due == 0 && c.Kind != "sessions" {
			fmt.Fprintf(&b, ", partition %d, offset %d", c.Partition, c.Offset)
		}

		fmt.Fprintf(&b, "\n  %s\n  payload: %s\n", c.origin(), c.preview())
		for _, s := range c.Groups {
			fmt.Fprintf(&b, "  %v: %s\n", placeText(s.Kind, s.Name), copyStateText(&s, c, copies, isWhole))
		}

		switch {
		case c.Due != 0:
			fmt.Fprintf(&b, "  waits until %s\n", localTime(c.Due))
		case c.Incomplete:
			b.WriteString("  there may be more groups\n")
		case len(c.Groups) == 0:
			b.WriteString("  no group reads it\n")
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func (c *foundCopy) origin() string {
	if d := c.DeadLetter; d != nil {
		return fmt.Sprintf("dead letter from %s (%s)", command.Cell(d.Queue), command.Cell(string(d.Reason)))
	}
	return "published over " + map[string]string{"amqp": "AMQP", "mqtt": "MQTT", "kafka": "Kafka"}[c.Protocol]
}

func (c *foundCopy) preview() string {
	switch {
	case c.Encoding != "string":
		return fmt.Sprintf("%d bytes, not text", c.Bytes)
	case c.Truncated:
		return fmt.Sprintf("%s... (%d bytes)", command.Cell(c.Payload), c.Bytes)
	}
	return command.Cell(c.Payload)
}

// copyStateText returns s, the state of the copy c, in words. all holds every copy that was found, and is searched for the
// dead letter of a settled copy.
func copyStateText(s *api.CopyState, c *foundCopy, all []foundCopy, isWhole bool) string {
	text := "waiting"
	switch s.State {
	case "settled":
		letter, isCertain := deadLetterOf(c, s.Name, all)
		if letter != nil && isCertain {
			return fmt.Sprintf("dead-lettered (%s) to %v", command.Cell(string(letter.DeadLetter.Reason)),
				placeText(letter.Kind, letter.Name))
		}
		if letter != nil || (s.MayBeDeadLettered && !isWhole) {
			return "settled or dead-lettered"
		}
		return "settled"
	case "delayed":
		text = "waiting for a retry at " + localTime(s.RetryAt)
	case "unacked":
		text = "held"
	}

	if c := s.Consumer; c != nil && s.Kind != "replay" {
		relation := " by"
		if s.State != "unacked" {
			relation = ", assigned to"
		}
		text += fmt.Sprintf("%s %s (%s)",
			relation, command.Cell(c.Name), command.Cell(strings.Join(strings.Fields(string(c.Protocol)+" "+c.User+" "+c.Host), ", ")))
	}

	if s.Offline {
		text += ", offline"
	}
	if s.Failures > 0 {
		text += fmt.Sprintf(", failed deliveries: %d", s.Failures)
	}
	return text
}

// deadLetterOf returns the dead letter that a group made of c, or nil if all contains none. isCertain is false if the
// group has settled another copy with the same fingerprint, because the dead letter could then come from either copy.
func deadLetterOf(c *foundCopy, group string, all []foundCopy) (letter *foundCopy, isCertain bool) {
	isCertain = true
	for i := range all {
		other := &all[i]
		if d := other.DeadLetter; letter == nil && d != nil && d.Queue == group && d.Fingerprint == c.Fingerprint {
			letter = other
		}
		settled := slices.ContainsFunc(other.Groups, func(s api.CopyState) bool { return s.Name == group && s.State == "settled" })
		if other != c && other.Fingerprint == c.Fingerprint && settled {
			isCertain = false
		}
	}
	return letter, isCertain
}
