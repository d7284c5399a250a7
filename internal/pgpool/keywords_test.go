package pgpool

import (
	"strings"
	"testing"
)

func TestKeywordsOfLibpqNeverReachTheServer(t *testing.T) {
	const dsn = "postgres://app@127.0.0.1/app?search_path=shop&"
	for _, ignored := range []string{
		"keepalives=1&keepalives_idle=30&keepalives_interval=5&keepalives_count=3", "gssencmode=disable",
		"gssencmode=prefer", "gsslib=gssapi", "gssdelegation=0", "load_balance_hosts=random", "sslcompression=0",
		"fallback_application_name=x", "requiressl=0", "ssl_min_protocol_version=TLSv1.2", "client_encoding=auto",
		"ssl_max_protocol_version=tlsv1.3", "sslkeylogfile=keys", "hostaddr=", "sslcrl=",
	} {
		conf, err := parseDSN(dsn + ignored)
		if err != nil {
			t.Errorf("%s: %v", ignored, err)
			continue
		}
		sent := conf.ConnConfig.RuntimeParams
		for setting := range strings.SplitSeq(ignored, "&") {
			keyword, _, _ := strings.Cut(setting, "=")
			if _, isSent := sent[keyword]; isSent || sent["search_path"] != "shop" {
				t.Errorf("%s: the server gets %v", ignored, sent)
			}
		}
	}
	for _, refused := range []string{
		"hostaddr=127.0.0.2", "gssencmode=require", "requiressl=1", "requirepeer=postgres", "sslcrl=hunter2",
		"sslcrldir=hunter2", "ssl_min_protocol_version=TLSv1.3", "ssl_max_protocol_version=TLSv1.2",
		"oauth_client_secret=hunter2", "oauth_issuer=hunter2", "scram_client_key=hunter2",
	} {
		keyword, _, _ := strings.Cut(refused, "=")
		err := CheckDSN(dsn + refused)
		named := err != nil && strings.HasPrefix(err.Error(), "dsn has "+keyword)
		if !named || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v", refused, err)
		}
	}
	conf, err := parseDSN("host=127.0.0.1 client_encoding=LATIN1 tcp_user_timeout=9000")
	if err != nil {
		t.Fatal(err)
	}
	if sent := conf.ConnConfig.RuntimeParams; sent["client_encoding"] != "LATIN1" || sent["tcp_user_timeout"] != "9000" {
		t.Errorf("of the keywords that are settings too, the server gets %v", sent)
	}
}
