package admin

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// Single sign-on takes two requests, between which the console visits the provider. The console keeps the
// secret of the flow in the tab's session storage. The broker keeps nothing and never redirects.

// ssoBody limits the body of these requests, which need no login, in bytes.
const ssoBody = 16 << 10

// ssoRequest is the body of POST /sso/start and POST /sso/finish.
type ssoRequest struct {
	Provider    string `json:"provider"`
	RedirectURI string `json:"redirect_uri"`

	// The rest is for /sso/finish.
	Secret string `json:"secret"`
	Code   string `json:"code"`
	State  string `json:"state"`
	Issuer string `json:"iss"`
}

func (s *Server) registerSSO(mux *http.ServeMux) {
	mux.HandleFunc("GET /sso/providers", s.listProviders)
	mux.HandleFunc("POST /sso/start", s.handle(startSSO))
	mux.HandleFunc("POST /sso/finish", s.handle(finishSSO))
}

// listProviders is GET /sso/providers.
func (s *Server) listProviders(w http.ResponseWriter, _ *http.Request) {
	type provider struct {
		Name  string `json:"name"`
		Label string `json:"label"`
	}
	list := []provider{}
	for _, issuer := range s.cfg.Issuers {
		if issuer.Label() != "" {
			list = append(list, provider{issuer.Name(), issuer.Label()})
		}
	}
	writeJSON(w, http.StatusOK, list)
}

func (c *call) readSSORequest() (req ssoRequest, issuer *oidc.Issuer, err error) {
	if isCrossOriginWrite(c.r) {
		return req, nil, errCrossOrigin
	}
	if json.NewDecoder(http.MaxBytesReader(c.w, c.r.Body, ssoBody)).Decode(&req) != nil || req.RedirectURI == "" {
		return req, nil, badRequest("the body must be a JSON object with provider and redirect_uri")
	}
	for _, issuer := range c.s.cfg.Issuers {
		if issuer.Name() == req.Provider && issuer.Label() != "" {
			return req, issuer, nil
		}
	}
	return req, nil, errNotFound
}

// startSSO is POST /sso/start.
func startSSO(c *call) error {
	req, issuer, err := c.readSSORequest()
	if err != nil {
		return err
	}
	flow := oidc.Flow{Secret: rand.Text(), RedirectURI: req.RedirectURI}
	address, err := issuer.AuthorizationURL(c.r.Context(), flow)
	if err != nil {
		return err
	}
	writeJSON(c.w, http.StatusOK, map[string]string{"url": address, "secret": flow.Secret})
	return nil
}

// finishSSO is POST /sso/finish. It answers like POST /api/session.
func finishSSO(c *call) error {
	req, issuer, err := c.readSSORequest()
	if err != nil {
		return err
	}

	c.user, err = c.redeem(issuer, req)
	c.recordLogin(err)
	if err != nil {
		return err
	}

	if err := c.markAuthenticated(); err != nil {
		return err
	}
	if err := c.requireRole(roleManagement); err != nil {
		return err
	}
	return c.startSession()
}

// redeem exchanges the authorization code for a token, and authenticates that.
func (c *call) redeem(issuer *oidc.Issuer, req ssoRequest) (users.Account, error) {
	token, err := c.exchangeCode(issuer, req)
	if err != nil {
		c.s.refused.Add(1)
		c.s.ssoLog.Warn().Err(err).Str("issuer", issuer.Name()).Stringer("peer", remoteOf(c.r)).Msg("single sign-on failed")
		return users.Account{}, err
	}
	account, err := c.checkCredentials(auth.Credentials{Token: token})
	if errors.Is(err, errLoginFailed) {
		err = unauthorised("The broker refused the identity provider's token. The broker's log has the reason.")
	}
	return account, err
}

// Anyone can make the broker call the provider with a forged code. A failed call therefore keeps its slot
// for failedExchangePause, which limits such calls to 32 a second.
const (
	maxExchanges        = 8
	failedExchangePause = 250 * time.Millisecond
)

// exchangeCode asks the provider for the token when the client's address has its turn.
func (c *call) exchangeCode(issuer *oidc.Issuer, req ssoRequest) (string, error) {
	ctx := c.r.Context()
	if err := c.s.ssoTurns.Acquire(ctx, auth.ClientAddr(remoteOf(c.r))); err != nil {
		return "", err
	}
	defer c.s.ssoTurns.Release()

	flow := oidc.Flow{Secret: req.Secret, RedirectURI: req.RedirectURI}
	token, err := issuer.Exchange(ctx, flow, oidc.Callback{Code: req.Code, State: req.State, Issuer: req.Issuer})
	if err != nil {
		time.Sleep(failedExchangePause) // also if the client has gone
	}
	return token, err
}
