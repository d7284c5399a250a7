{{/* The name of the objects. It leaves room for the suffixes of a pod's name, which is the process's name too. */}}
{{- define "ringside-sql.name" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) (contains .Chart.Name .Release.Name) -}}
{{- $name | trunc 46 | trimSuffix "-" -}}
{{- end }}

{{- define "ringside-sql.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ringside-sql.labels" -}}
{{ include "ringside-sql.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{- define "ringside-sql.metadata" -}}
name: {{ include "ringside-sql.name" . }}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "ringside-sql.labels" . | nindent 2 }}
{{- end }}

{{/* The label that these pods share with the sidecars' pods. */}}
{{- define "ringside-sql.gossip" -}}
ringside.example/gossip: "true"
{{- end }}
