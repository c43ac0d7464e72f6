package kafka

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// SaslAuthenticate, versions 0-2.
//
// v1: session lifetime in the response (KIP-368); 0 unless the login has a token
// v2: flexible
//
// PLAIN (RFC 4616) is authorization ID, user and password, separated by NUL; the
// authorization ID must be empty or the user. SCRAM (RFC 5802) takes two requests. The
// user may be "tenant:user". OAUTHBEARER is in oauthbearer.go.
//
// If the credentials cannot be checked, as without a quorum or after many guesses, the connection
// is closed. Most clients then reconnect, whereas they treat an error code as fatal.

// saslState is the progress of a connection's SASL exchange.
type saslState struct {
	mechanism string       // negotiated mechanism, or ""
	bare      bool         // the exchange comes in frames without headers (SaslHandshake v0)
	scram     *users.Scram // nil before its first message
	refusal   error        // why a token was refused; kept until the client acknowledges the refusal
}

func (c *conn) handleSASLAuthenticate(req *kmsg.SASLAuthenticateRequest, r *reply) {
	resp := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
	if c.auth.mechanism == "" {
		resp.ErrorCode = kerr.IllegalSaslState.Code
		r.send(resp)
		return
	}

	mechanism := c.auth.mechanism
	challenge, err := c.sasl(req.SASLAuthBytes)
	if isTransient(err) {
		c.refuseLogin(err)
		r.noResponse(true)
		return
	}

	if err != nil {
		text := fmt.Sprintf("Authentication failed with SASL mechanism %s: invalid credentials", mechanism)
		if kernel.CodeOf(err) == kernel.CodeNotFound || kernel.CodeOf(err) == kernel.CodeInvalid {
			text = fmt.Sprintf("Authentication failed with SASL mechanism %s: %v", mechanism, err)
		}
		resp.ErrorCode, resp.ErrorMessage = kerr.SaslAuthenticationFailed.Code, &text
		c.refuseLogin(err)
	}

	resp.SASLAuthBytes = challenge
	if resp.SASLAuthBytes == nil {
		resp.SASLAuthBytes = []byte{}
	}
	if err != nil {
		r.later(func(ctx context.Context, w *writer) error {
			return w.respondAfter(ctx, authFailureDelay, c.drain, &reply{correlation: r.correlation, resp: resp, end: true})
		})
		return
	}
	resp.SessionLifetimeMillis = c.sessionLifetime()
	r.send(resp)
}

// authFailureDelay delays the response to a failed login, because clients retry at
// once (Kafka's connection.failed.authentication.delay.ms).
const authFailureDelay = 100 * time.Millisecond

// awaitReady waits up to leaderWaitTimeout until this node can check credentials.
func (c *conn) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaderWaitTimeout)
	defer cancel()
	return c.srv.node.logins.WaitReady(ctx)
}

// isTransient reports whether a login failed for a reason other than its credentials.
func isTransient(err error) bool {
	if err == nil {
		return false
	}
	switch kernel.CodeOf(err) {
	case kernel.CodeUnavailable, kernel.CodeUnknown, kernel.CodeLimit, kernel.CodePressure, kernel.CodeInternal:
		return true
	}
	return false
}

// bareSASL handles a raw frame after SaslHandshake v0. A failure closes the
// connection.
func (c *conn) bareSASL(frame []byte) error {
	if limit := frameLimit(keyBareSASL); len(frame) > limit {
		return fmt.Errorf("%w: SASL message of %d bytes, the limit is %d", errFrame, len(frame), limit)
	}

	challenge, err := c.sasl(frame)
	if err != nil {
		return fmt.Errorf("%w: %w", errLoginRefused, err)
	}
	r, err := c.queue(header{key: keyBareSASL})
	if err != nil {
		return err
	}
	r.sendRaw(frameOf(challenge))
	return nil
}

// sasl handles one message of the exchange. The last message logs the connection in or
// renews its login, and an error ends the exchange. It may block for seconds.
func (c *conn) sasl(msg []byte) (challenge []byte, err error) {
	ctx, cancel := context.WithCancel(auth.WithAbandoned(c.ctx, func() bool { return listener.Abandoned(c.net, 0) }))
	defer cancel()
	defer context.AfterFunc(c.drain, cancel)()
	defer c.postponeLogin(time.Now())

	id, done := kernel.Identity{}, true
	err = c.awaitReady(ctx)
	switch {
	case err != nil:
	case c.auth.mechanism == mechanismPlain:
		id, err = c.plain(ctx, msg)
	case c.auth.mechanism == users.MechanismOAuthBearer:
		id, challenge, err = c.oauthBearer(ctx, msg)
		done = challenge == nil
	default:
		challenge, done, err = c.scram(ctx, msg)
		if done {
			id = c.auth.scram.Identity()
		}
	}
	if err == nil && !done {
		return challenge, nil
	}

	mechanism := c.auth.mechanism
	c.auth = saslState{}
	if err == nil && c.client != nil {
		err = c.client.Adopt(id)
	} else if err == nil {
		err = c.login(id, mechanism)
	}

	if err != nil {
		return nil, err
	}
	return challenge, nil
}

// plain checks a PLAIN message.
func (c *conn) plain(ctx context.Context, msg []byte) (kernel.Identity, error) {
	parts := bytes.Split(msg, []byte{0})
	if len(parts) != 3 || (len(parts[0]) > 0 && !bytes.Equal(parts[0], parts[1])) {
		return kernel.Identity{}, kernel.NewError(kernel.CodeInvalid, "the PLAIN message is malformed")
	}
	c.identifyAs(users.Claimed(string(parts[1])))
	return c.srv.node.logins.Authenticate(ctx, "", string(parts[1]), string(parts[2]), c.net.RemoteAddr())
}

// scram handles the next message of a SCRAM exchange.
func (c *conn) scram(ctx context.Context, msg []byte) (challenge []byte, done bool, err error) {
	if c.auth.scram == nil {
		s, ok := c.srv.node.logins.BeginScram(c.auth.mechanism, "", c.net.RemoteAddr())
		if !ok {
			return nil, false, kernel.Errorf(kernel.CodeNotImplemented, "user", "", "unsupported SASL mechanism %s",
				c.auth.mechanism)
		}
		c.auth.scram = s
	}
	challenge, done, err = c.auth.scram.Step(ctx, msg)
	c.identifyAs(users.Claimed(c.auth.scram.ClaimedUser()))
	return challenge, done, err
}
