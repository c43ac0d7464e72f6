package broker

import (
	"net"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/control/audit"
)

// auditLogin records a connection. The HTTP API records its own logins.
func (b *Broker) auditLogin(id kernel.Identity, info *kernel.ConnectionInfo) {
	if info.Request || !b.cfg.Audit.Records(audit.Login) {
		return
	}

	details := make(map[string]any)
	if info.Mechanism != "" {
		details["mechanism"] = info.Mechanism
	}
	if id.Anonymous {
		details["anonymous"] = true
	}
	if info.TLS.PeerIssuer != "" {
		details["subject"] = info.TLS.PeerSubject
		details["issuer"] = info.TLS.PeerIssuer
	}

	b.cfg.Audit.Write(audit.Entry{
		Event:   audit.Login,
		Action:  "login",
		By:      audit.Actor{User: id.User, Peer: info.Remote, Protocol: info.Protocol},
		Tenant:  id.Tenant,
		Client:  info.ClientID,
		Details: details,
	})
}

// auditRefusedLogin records a login that an adapter has refused.
func (b *Broker) auditRefusedLogin(c clientevent.Client, remote net.Addr, reason string) {
	b.cfg.Audit.Write(audit.Entry{
		Event:  audit.LoginFailed,
		Action: "login",
		By: audit.Actor{
			User:     c.User,
			Peer:     remote,
			Protocol: c.Protocol,
		},
		Failed: true,
		Tenant: c.Tenant,
		Client: c.ID,
		Reason: reason,
	})
}
