package server

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// authenticators returns the chain of external authenticators, in the order in which they are offered a client's
// credentials.
func (p *process) authenticators() (chain []auth.Link, err error) {
	if chain, err = p.openIssuers(); err != nil {
		return nil, err
	}
	if p.clientCAs != nil { // first, so that no other authenticator sees a certificate
		chain = append(p.clientCAs.store.Links(), chain...)
	}
	if chain, err = p.appendHTTPBackend(chain); err != nil {
		return nil, err
	}
	return chain, checkChain(chain)
}

// checkChain checks that the names of the authenticators are valid and differ.
func checkChain(chain []auth.Link) error {
	seen := make(map[string]bool)
	for _, l := range chain {
		if err := auth.CheckAuthenticatorName(l.Name); err != nil {
			return err
		}
		if seen[l.Name] {
			return fmt.Errorf("two authenticators are named %q", l.Name)
		}
		seen[l.Name] = true
	}
	return nil
}

// ignoredMQTTLogins returns the mqtt.Config.IgnoresLogin for the setting mqtt.unknown_users.
func (p *process) ignoredMQTTLogins() func(context.Context, string) (bool, error) {
	if !p.config.MQTT.AdmitsUnknownUsers() {
		return nil
	}
	return p.broker.IsUnknownUser
}
