package definitions

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// The definitions of one tenant can be imported into any other, as when staging is made a copy of production. The copy of a
// shovel must then work on the new tenant, and must not take the messages of the original.

// shovelSides has the ends of a shovel, by the prefix of their keys.
var shovelSides = map[string]func(*shovel.Spec) *shovel.Endpoint{
	"src":  func(s *shovel.Spec) *shovel.Endpoint { return &s.Source },
	"dest": func(s *shovel.Spec) *shovel.Endpoint { return &s.Target },
}

// withoutOwnTenant removes the URI of an end from the valid value of a shovel parameter, if in all specs that end is in the
// shovel's own tenant. An end without a URI is in the tenant that has the shovel.
func withoutOwnTenant(value json.RawMessage, specs ...*shovel.Spec) json.RawMessage {
	var keys map[string]json.RawMessage
	if json.Unmarshal(value, &keys) != nil {
		return value
	}

	for side, end := range shovelSides {
		if slices.ContainsFunc(specs, func(s *shovel.Spec) bool { return end(s).Tenant != s.Tenant }) {
			continue
		}
		delete(keys, side+"-uri")
		if protocol := end(specs[0]).Protocol; protocol != shovel.AMQP {
			keys[side+"-protocol"] = json.RawMessage(jsonText(protocol))
		}
	}
	encoded, _ := json.Marshal(keys) // valid JSON only
	return encoded
}

// placeOutside names the tenant, broker or address of an end that is outside the shovel's tenant, or returns "".
func placeOutside(spec *shovel.Spec, e *shovel.Endpoint) string {
	switch {
	case e.Remote():
		u, _ := shovel.ParseURI(shovel.Redact(e.URIs[0])) // the spec is valid
		return u.Scheme + "://" + u.Host + strings.TrimSuffix(u.Path, "/"+shovel.Redacted)
	case e.Tenant != spec.Tenant:
		return fmt.Sprintf("tenant '%s'", e.Tenant)
	}
	return ""
}

// guardOutside warns if a file for one tenant gives a shovel an end outside that tenant, and stops the shovel if that end is in
// another tenant. old is the shovel that spec replaces, or nil.
func (p *Plan) guardOutside(spec, old *shovel.Spec) {
	var reaches []string
	reachesTenant := false
	for _, side := range [][2]string{{"src", "reads from "}, {"dest", "sends to "}} {
		end := shovelSides[side[0]]
		place := placeOutside(spec, end(spec))
		if place != "" && (old == nil || place != placeOutside(old, end(old))) {
			reaches = append(reaches, side[1]+place)
			reachesTenant = reachesTenant || !end(spec).Remote()
		}
	}
	if len(reaches) == 0 {
		return
	}

	reason := "it " + strings.Join(reaches, " and ")
	if reachesTenant {
		spec.Stopped = true
		reason += ", so it is stopped until you start it"
	}
	warning := objectID{shovelKind, spec.Tenant, spec.Name}.problem(reason)
	p.outside = appendBounded(p.outside, warning)
	p.warnings = appendBounded(p.warnings, warning)
}
