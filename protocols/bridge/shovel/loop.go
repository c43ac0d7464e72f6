package shovel

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
)

// HeaderPath lists the places that shovels have taken a message from and to, separated by commas.
// A place is a hash of a broker and of a queue, a topic, an MQTT topic name, or an exchange and key.
const HeaderPath = "x-shovel-path"

// maxPlaces limits the length of a path. It ends a loop in which the name changes with each pass, so that no place
// repeats.
const maxPlaces = 32

var errLoop = errors.New("the message has passed too many shovels, which probably form a loop")

// Identified is a remote Source or Target that knows its broker by more than its address. The two
// ends of a loop then recognize each other, whichever of them runs the shovels.
type Identified interface {
	// Broker returns the cluster ID and the tenant.
	Broker() (cluster, tenant string)
}

// brokerOf names the broker of an endpoint. opened is its Source or Target.
func (s *Service) brokerOf(e *Endpoint, opened any) string {
	if !e.Remote() {
		return s.cfg.ClusterID() + "/" + e.Tenant
	}
	if id, ok := opened.(Identified); ok {
		if cluster, tenant := id.Broker(); cluster != "" {
			return cluster + "/" + tenant
		}
	}
	return e.broker()
}

// place names where a message is at an endpoint. key is its routing key or MQTT topic name there.
func place(broker string, e *Endpoint, exchange, key string) string {
	var parts []string
	switch {
	case e.Protocol == MQTT:
		parts = []string{broker, "mqtt", key}
	case e.Queue != "" || e.Protocol == Kafka:
		parts = []string{broker, "log", e.Queue + e.Topic}
	default:
		parts = []string{broker, "exchange", exchange, key}
	}
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return hex.EncodeToString(sum[:8])
}

// extendPath adds a shovel's two places to the path of a message. It reports a loop instead if the
// path is too long or, unless mayReturn is set, if the message has been at the target.
func (s *Service) extendPath(m *Message, from, to string, mayReturn bool) (loop bool, err error) {
	var path []string
	if value, ok := m.View.Header(HeaderPath); ok && len(value) > 0 {
		path = strings.SplitN(string(value), ",", maxPlaces)
	}
	if len(path) == maxPlaces || (!mayReturn && slices.Contains(path, to)) {
		return true, nil
	}

	if len(path) == 0 || path[len(path)-1] != from {
		path = append(path, from)
	}
	value := strings.Join(append(path, to), ",")
	r := m.View.Record()
	if m.View.IsBrokerEncoded() {
		setText(&r, HeaderPath, value)
	} else {
		removeHeaders(&r, HeaderPath)
		addHeader(&r, HeaderPath, []byte(value))
	}
	m.View, err = NewView(&r, m.View.IsBrokerEncoded())
	return false, err
}
