# An activation cannot be changed in place: the second version replaces it.
resource "aws_ssm_activation" "web" {
  name               = "web"
  description        = var.updated ? "Web servers, second batch" : "Web servers"
  iam_role           = "service-role/AmazonEC2RunCommandRoleForManagedInstances"
  registration_limit = 5
  tags               = { "Patch Group" = "web servers", Environment = "production" }
}

resource "aws_ssm_activation" "db" {
  iam_role = "SSMServiceRole"
  tags     = { PatchGroup = "db" }
}

resource "aws_ssm_parameter" "activation_id" {
  name  = "/bootstrap/web/activation-id"
  type  = "String"
  value = aws_ssm_activation.web.id
}

output "activation_code" {
  value     = aws_ssm_activation.web.activation_code
  sensitive = true
}

locals {
  activations_imports = {
    "aws_ssm_activation.web"          = aws_ssm_activation.web.id
    "aws_ssm_activation.db"           = aws_ssm_activation.db.id
    "aws_ssm_parameter.activation_id" = aws_ssm_parameter.activation_id.name
  }
}
