package kafka

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel/users"
)

// SaslHandshake, versions 0-1.
//
// v0: the SASL exchange follows in raw frames without request headers
// v1: the exchange follows in SaslAuthenticate requests (KIP-152)
//
// The mechanisms are also listed on success, because kafkajs reads them.
// Re-authentication (KIP-368) is refused, as on a Kafka broker without
// connections.max.reauth.ms: sessions do not expire.

const mechanismPlain = "PLAIN"

// mechanisms lists the supported SASL mechanisms. A client with a certificate needs
// none.
var mechanisms = append([]string{mechanismPlain}, users.ScramMechanisms()...)

func (c *conn) handleSASLHandshake(req *kmsg.SASLHandshakeRequest, resp *kmsg.SASLHandshakeResponse) {
	resp.SupportedMechanisms = mechanisms
	switch {
	case c.client != nil || c.auth.scram != nil:
		resp.ErrorCode = kerr.IllegalSaslState.Code
	case !slices.Contains(mechanisms, req.Mechanism):
		resp.ErrorCode = kerr.UnsupportedSaslMechanism.Code
		c.logRefused(fmt.Errorf("unsupported SASL mechanism %.40q", req.Mechanism))
	default:
		c.auth = saslState{mechanism: req.Mechanism, bare: req.Version == 0}
	}
}
