# The part of an account that moto can hold.
provider "aws" {
  region                      = "eu-north-1"
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true
}

resource "aws_ssm_parameter" "all" {
  for_each    = toset(["String", "StringList", "SecureString"])
  name        = "/shop/${each.key}"
  type        = each.key
  value       = "a,b"
  description = "A ${each.key}"
}

resource "aws_ssm_document" "tidy" {
  name          = "tidy"
  document_type = "Command"
  content = jsonencode({
    schemaVersion = "2.2"
    mainSteps     = [{ action = "aws:runShellScript", name = "tidy", inputs = { runCommand = ["true"] } }]
  })
}

resource "aws_ssm_document" "preferences" {
  name          = "SSM-SessionManagerRunShell"
  document_type = "Session"
  content = jsonencode({
    schemaVersion = "1.0"
    sessionType   = "Standard_Stream"
    inputs        = { runAsEnabled = true, runAsDefaultUser = "deploy" }
  })
}

resource "aws_ssm_maintenance_window" "nightly" {
  name              = "nightly"
  schedule          = "cron(0 2 ? * SUN *)"
  schedule_timezone = "Europe/Oslo"
  duration          = 3
  cutoff            = 1
}
