#!/bin/sh
# Exports one region of AWS Systems Manager for "fleet import --account". It only reads from AWS, and
# does not read the values of parameters.
#
# Usage: sh export-ssm.sh [DIR]
#
# DIR defaults to ssm. The AWS CLI takes the account and region from AWS_PROFILE and AWS_REGION.
set -u
exec </dev/null

dir=${1:-ssm}
marker=$dir/.fleet-export # lists the requests that failed

# A file from an earlier export would bring back an object that has been deleted since.
if [ -e "$marker" ]; then
	rm -f -- "$dir"/*.json || exit 1
elif [ -n "$(ls -A -- "$dir" 2>/dev/null)" ]; then
	echo "$dir has files that this script did not write: remove it, or name another directory" >&2
	exit 1
fi
mkdir -p -- "$dir" && true >"$marker" || exit 1

# "fleet import" rejects this file, so that what an interrupted export lacks does not look deleted.
incomplete=$dir/incomplete.json
echo '{"IncompleteFleetExport": true}' >"$incomplete" || exit 1
set -f

# save NAME ARGUMENT... writes a response to NAME.json.
save() {
	file=$dir/$1.json
	shift
	aws ssm "$@" --output json >"$file" && return
	rm -f -- "$file"
	echo "aws ssm $*" >>"$marker"
	return 1
}

# list QUERY ARGUMENT... prints words from a response.
list() {
	query=$1
	shift
	aws ssm "$@" --query "$query" --output text || echo "aws ssm $*" >>"$marker"
}

# Tasks, associations and steps can select any version of a document or runbook.
save_versions() {
	save "about-$1" describe-document --name "$1" || return
	if grep -q '"LatestVersion": "1"' "$dir/about-$1.json"; then
		save "document-$1" get-document --name "$1"
		return
	fi
	for version in $(list 'DocumentVersions[].DocumentVersion' list-document-versions --name "$1"); do
		save "document-$1@$version" get-document --name "$1" --document-version "$version"
	done
}

for listing in describe-parameters describe-patch-baselines describe-patch-groups \
	describe-maintenance-windows list-associations list-resource-data-sync; do
	save "$listing" "$listing"
done

save list-documents list-documents --filters Key=Owner,Values=Self
for document in $(list "DocumentIdentifiers[].join(':', [DocumentType, Name])" list-documents --filters Key=Owner,Values=Self); do
	name=${document#*:}
	# shellcheck disable=SC2016 # $LATEST is SSM's
	case $document in
	Command:* | Automation:*) save_versions "$name" ;;
	*:SSM-SessionManagerRunShell) save "document-$name" get-document --name "$name" --document-version '$LATEST' ;;
	*) save "document-$name" get-document --name "$name" ;;
	esac
done

for id in $(list 'BaselineIdentities[].BaselineId' describe-patch-baselines --filters Key=OWNER,Values=Self); do
	save "$id" get-patch-baseline --baseline-id "$id"
done

for id in $(list 'Associations[].AssociationId' list-associations); do
	save "$id" describe-association --association-id "$id"
done

for id in $(list 'WindowIdentities[].WindowId' describe-maintenance-windows); do
	save "$id-targets" describe-maintenance-window-targets --window-id "$id"
	save "$id-tasks" describe-maintenance-window-tasks --window-id "$id"
	for task in $(list 'Tasks[].WindowTaskId' describe-maintenance-window-tasks --window-id "$id"); do
		save "$task" get-maintenance-window-task --window-id "$id" --window-task-id "$task"
	done

	# A disabled window has no next run, so only its history shows at what time a rate(...) is due.
	if save "$id" get-maintenance-window --window-id "$id" && grep -q '"Enabled": false' "$dir/$id.json"; then
		save "$id-runs" describe-maintenance-window-executions --window-id "$id"
	fi
done

if [ -s "$marker" ]; then
	echo "the export is incomplete, because these requests failed:" >&2
	cat "$marker" >&2
	exit 1
fi
rm -f -- "$incomplete"
