package proxy

import (
	"bytes"

	"ringside/resp"
)

// trackingCommands is the part of commandTable for client-side caching.
func trackingCommands() map[string]command {
	return map[string]command{
		"client|tracking":     {run: (*worker).clientTracking, whyNot: whyTracking},
		"client|trackinginfo": {run: answer(clientTrackingInfo)},
		"client|getredir":     {run: answer(clientGetRedir)},
		"client|caching":      {run: answer(clientCaching)},
	}
}

func clientGetRedir(_ *client, _ resp.Command, dst []byte) []byte { return resp.AppendInt(dst, -1) }

func clientCaching(_ *client, _ resp.Command, dst []byte) []byte {
	return resp.AppendError(dst,
		"ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled")
}

func clientTrackingInfo(cl *client, _ resp.Command, dst []byte) []byte {
	dst = resp.AppendMap(dst, cl.proto, 3)
	dst = resp.AppendBulk(dst, "flags")
	dst = resp.AppendBulk(resp.AppendSet(dst, cl.proto, 1), "off")
	dst = resp.AppendInt(resp.AppendBulk(dst, "redirect"), -1)
	return resp.AppendArray(resp.AppendBulk(dst, "prefixes"), 0)
}

// clientTracking is CLIENT TRACKING ON|OFF: off it always is.
func (w *worker) clientTracking(cl *client, c *command, cmd resp.Command) bool {
	switch {
	case bytes.EqualFold(cmd.Args[2], []byte("on")):
		return w.refuse(cl, c, cmd)
	case bytes.EqualFold(cmd.Args[2], []byte("off")):
		return answer(ok)(w, cl, c, cmd)
	}
	cl.refuse(w, errSyntax)
	return true
}
