package shovel

import (
	"fmt"
	"slices"
	"strings"
)

// Risks returns the ways in which the definition may lose messages although it is valid. Each is a clause.
func (s *Spec) Risks() (list []string) {
	if s.Result != nil {
		return nil
	}

	e := &s.Source
	if e.Remote() && e.Protocol == MQTT && e.clientID() == "" {
		list = append(list, "the source has no client_id in its URI, so if this broker is rebuilt or the shovel is created again, "+
			"it starts a new session and misses the messages that wait in the old one")
	}

	// Only these are certain: a value after = may have been given in quotes.
	if s.Filter != nil {
		for _, c := range slices.Concat(s.Filter.Headers, s.Filter.Fields) {
			if c.Operator.Orders() && c.HidesSecond() {
				list = append(list, fmt.Sprintf("the filter %.100s compares with one long text; for several conditions, use --where", c))
			}
		}
	}
	return list
}

// Warnings returns Warning and the Risks as one text, which may be empty.
func (s *Spec) Warnings() string {
	list := s.Risks()
	if s.Warning != "" {
		list = slices.Insert(list, 0, s.Warning)
	}
	return strings.Join(list, "; ")
}
