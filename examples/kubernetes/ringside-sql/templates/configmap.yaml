{{- /* The text is parsed only to check it. Helm's YAML 1.1 would write some values back changed, such as off. */ -}}
{{- $text := required "config is empty: add --set-file config=ringside.yaml" .Values.config -}}
{{- $file := fromYaml $text -}}
{{- if $file.Error }}{{ fail (printf "config is not YAML: %s" $file.Error) }}{{ end -}}
{{- if hasKey $file "postgres" }}{{ fail "config has a section postgres: move its keys to the value postgres" }}{{ end -}}
{{- if not (has (dig "admin" "listen" "" $file) (list "0.0.0.0:6381" "[::]:6381")) -}}
{{- fail "config must have admin.listen \"0.0.0.0:6381\", or the probes cannot reach it" -}}
{{- end -}}
{{- $join := printf "^(%s|[$][{]GOSSIP_SERVICE(:-[^}]*)?[}])([.:]|$)" .Values.gossip.service -}}
{{- $joins := false -}}
{{- range dig "gossip" "join" (list) $file }}{{ $joins = or $joins (regexMatch $join .) }}{{ end -}}
{{- if not $joins }}{{ fail (printf "config must have gossip.join [\"%s:7946\"]" .Values.gossip.service) }}{{ end -}}
{{- if not .Values.postgres.users }}{{ fail "postgres.users is empty: name a role and the file with its password" }}{{ end -}}
{{- $tls := dict "cert" "/run/secrets/ringside-tls/tls.crt" "key" "/run/secrets/ringside-tls/tls.key" -}}
{{- $host := trimSuffix ":6381" (dig "admin" "listen" "0.0.0.0:6381" $file) -}}
{{- $postgres := merge (dict "listen" (printf "%s:6432" $host) "tls" $tls) .Values.postgres -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ringside-sql.metadata" . | nindent 2 }}
data:
  ringside.yaml: |
    {{- trim $text | nindent 4 }}
    {{- dict "postgres" $postgres | toYaml | nindent 4 }}
